package outbox

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
)

// Edit changes the topic or the metadata that parked events are sent with. It works in every state except discarded, and requires
// Operation.Reason.
func (o *Operator) Edit(ctx context.Context, edit Edit, op Operation) ([]Change, error) {
	changes, err := o.operator.Edit(ctx, outboxdb.Edit(edit), outboxdb.Operation{
		EventIDs: op.EventIDs, Matching: outboxdb.Filter(op.Matching), Expect: op.Expect, Reason: op.Reason, DryRun: op.DryRun,
	})
	return convert(changes, func(c outboxdb.Change) Change {
		return Change{c.EventID, c.State, convert(c.Differences, func(d outboxdb.Difference) Difference { return Difference(d) }), c.Err}
	}), err
}

// Edit describes changes to how a parked event is sent. The event's row in the outbox never changes.
type Edit struct {
	// Topic is the topic to send the event to. Leave it empty to keep the current one. Give the event's original topic to undo an
	// earlier edit.
	Topic string

	// Metadata adds or replaces keys, and a nil value removes a key. You cannot edit the keys that identify the event: event_id,
	// aggregate_type, aggregate_id, aggregate_version, partition_key, deliver_at and millrace_uuid.
	Metadata map[string]*string

	// Retry says whether to try the event again at once. If it is nil, retrying and quarantined events are tried again.
	Retry *bool
}

// Validate returns an error that lists every invalid field.
func (e Edit) Validate() error { return outboxdb.Edit(e).Validate() }

// Operation selects the parked events to change and gives the reason.
type Operation struct {
	// EventIDs names the events, at most 10,000. An event that cannot be changed has an error in its Change. If EventIDs is
	// nil, Matching selects the events, and those that cannot be changed stay as they are.
	EventIDs []string
	Matching ParkedFilter

	// Expect is the number of events that you expect to change. If the number differs, nothing changes and the error is
	// ErrUnexpectedCount. Nil accepts any number.
	Expect *int

	// Reason is written to the audit. Edit requires it.
	Reason string

	// DryRun reports what would happen, without locking or writing anything.
	DryRun bool
}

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

// Change describes what an operation did to one event. In a dry run it describes what the operation would do.
type Change struct {
	EventID string

	// State is the event's state after the operation.
	State string

	// Differences lists the changed fields. It is empty if the event had these values already.
	Differences []Difference

	// Err says why nothing was done to this event: ErrNotFound, ErrNotParked, or that its State does not allow the change.
	Err error
}

// Difference has the values of one field before and after a change. A nil value means that the field is absent.
//
// The fields are state, blocks, due_at, attempts, owner, topic and metadata.KEY. Topic and metadata show the values that are
// sent. A due_at of "now" means the moment of the change.
type Difference struct {
	Field  string  `json:"field"`
	Before *string `json:"before"`
	After  *string `json:"after"`
}
