// Package prose writes numbers and durations for sentences that people read.
package prose

import (
	"fmt"
	"math"
	"time"
)

// Number groups the digits of a count.
func Number(n any) string {
	text := fmt.Sprint(n)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// Count returns a number with its noun, such as "2 events".
func Count(n any, noun string) string {
	if Number(n) != "1" {
		noun += "s"
	}
	return Number(n) + " " + noun
}

// Span returns a duration in one unit.
func Span(d time.Duration) string {
	switch {
	case d == math.MaxInt64: // retention.Forever
		return "forever"
	case d < time.Second:
		return fmt.Sprintf("%d ms", max(d.Milliseconds(), 0))
	case d < 2*time.Minute:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f min", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f h", d.Hours())
	}
	return fmt.Sprintf("%.0f days", d.Hours()/24)
}

// Rounded keeps three digits of an estimate.
func Rounded(n int64) string {
	unit := int64(1)
	for n/unit >= 1000 {
		unit *= 10
	}
	return Number((n + unit/2) / unit * unit)
}

// Age returns a duration in at most six columns, such as "1h05m".
func Age(d time.Duration) string {
	switch s := int64(d / time.Second); {
	case s < 60:
		return fmt.Sprintf("%ds", s)
	case s < 3600:
		return fmt.Sprintf("%dm%02ds", s/60, s%60)
	case s < 86400:
		return fmt.Sprintf("%dh%02dm", s/3600, s/60%60)
	default:
		return fmt.Sprintf("%dd%02dh", s/86400, s/3600%24)
	}
}
