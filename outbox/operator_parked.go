package outbox

import (
	"time"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
)

// ParkedFilter selects parked events. An empty field matches every event.
type ParkedFilter struct {
	State      string // scheduled, retrying, blocked, quarantined or discarded
	Topic      string // as published, without an operator's edit
	Owner      string
	ErrorClass string

	// Set both AggregateType and AggregateID, or neither.
	AggregateType string
	AggregateID   string

	// OlderThan selects events that have been parked for at least this long. The precision is one millisecond.
	OlderThan time.Duration

	// After selects the events that were parked after this entry. "millrace outbox list --json" shows each event's entry.
	After int64

	// Limit is the largest number of events to select, at most 10,000. By default an operation
	// takes all matching events, and fails if there are more than that.
	Limit int

	// Tenant, Key and EventType select by the values that the event was written with. Key is the partition key.
	Tenant, Key, EventType string
}

// Validate returns an error that lists every invalid field.
func (f ParkedFilter) Validate() error { return outboxdb.Filter(f).Validate() }
