package transport

import (
	"time"
)

// LogStats is a subscriber's progress on a topic, if PostgreSQL is the broker. The log numbers each topic's events from 0.
type LogStats struct {
	Topic string

	// End is the number of the topic's next event, Handled that of the first unfinished event, and Saved the stored cursor.
	End, Handled, Saved int64

	// InFlight and InFlightBytes measure the unfinished events in memory. OldestUnfinished is the time since the first was sent.
	InFlight         int
	InFlightBytes    int64
	OldestUnfinished time.Duration

	// BusyUntil is the last moment at which those events had a good reason to wait, such as a rate limit. It is zero unless package
	// pipeline or router runs the consumer.
	BusyUntil time.Time
}
