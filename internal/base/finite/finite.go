// Package finite lowers the huge values with which users say "no limit", such as math.MaxInt, to values that no program reaches either.
// Code can then add to a setting, multiply it by a small number, and send it to a server.
//
//	finite.Times(&c.Lease, &c.CloseTimeout) // in setDefaults
package finite

import "time"

const (
	// Time is the longest time. A time.Duration holds 29 times as much.
	Time = 10 * 365 * 24 * time.Hour
	// Count is the highest count. An integer of 32 bits holds 127 times as much.
	Count = 1 << 24
)

// Times lowers each setting to at most Time.
func Times(settings ...*time.Duration) {
	for _, d := range settings {
		*d = min(*d, Time)
	}
}

// Counts lowers each setting to at most Count.
func Counts(settings ...*int) {
	for _, n := range settings {
		*n = min(*n, Count)
	}
}
