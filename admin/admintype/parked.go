package admintype

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// MaxParked is the largest number of parked events that one call lists or changes.
const MaxParked = 10_000

// ParkedEvent is an event that a relay has read and parked without sending it. The command line prints the same JSON.
type ParkedEvent struct {
	EventID       string  `json:"event_id"`
	Topic         string  `json:"topic"` // as published; TopicOverride replaces it if set
	PartitionKey  *string `json:"partition_key"`
	AggregateType string  `json:"aggregate_type,omitempty"`
	AggregateID   string  `json:"aggregate_id,omitempty"`
	Shard         int16   `json:"shard"`
	Position      int64   `json:"position"`

	// Entry is the event's place in the order of parking. Pass it as ParkedFilter.After to get the next page.
	Entry int64 `json:"entry"`

	// State is scheduled, retrying, blocked, quarantined or discarded.
	State string `json:"state"`

	// Blocks is true if the event keeps the order of its key: it waits for earlier events, and later events wait for it.
	Blocks bool `json:"blocks"`

	// WaitsFor is the event_id of the key's first parked event, if that event blocks this one. Paused is true if the aggregate is
	// paused.
	WaitsFor string `json:"waits_for,omitempty"`
	Paused   bool   `json:"paused"`

	// WaitsForState is the State of the event that WaitsFor names.
	WaitsForState string `json:"-"`

	// Followers counts the events that wait for this event, if it is the first parked event of its key.
	Followers int64 `json:"followers"`

	Attempts   int        `json:"attempts"`
	DueAt      *time.Time `json:"due_at"` // while scheduled or retrying
	Stage      string     `json:"stage"`  // where it failed: decode, publish or relay
	ErrorClass string     `json:"error_class"`
	FirstError string     `json:"first_error"`
	LastError  string     `json:"last_error"`

	// Operators change these fields.
	TopicOverride    string             `json:"topic_override,omitempty"`
	MetadataOverride map[string]*string `json:"metadata_override,omitempty"` // nil = removed
	Owner            string             `json:"owner"`
	Revision         int                `json:"revision"`

	ParkedAt  time.Time `json:"parked_at"`
	UpdatedAt time.Time `json:"updated_at"`

	EventType string `json:"event_type,omitempty"`
	Tenant    string `json:"tenant,omitempty"`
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

	// After selects the events that were parked after this entry. See ParkedEvent.Entry.
	After int64

	// Limit is the largest number of events to select, at most 10,000. By default a listing has 100 events, and a change takes all
	// matching events. That change fails if more than 10,000 match.
	Limit int

	// Tenant, Key and EventType select by the values that the event was written with. Key is the partition key.
	Tenant, Key, EventType string
}

// Validate returns an error that names every invalid field.
func (f ParkedFilter) Validate() error {
	var errs []error
	if !slices.Contains([]string{"", "scheduled", "retrying", "blocked", "quarantined", "discarded"}, f.State) {
		errs = append(errs, fmt.Errorf("State %q is none of scheduled, retrying, blocked, quarantined and discarded", f.State))
	}
	if (f.AggregateType == "") != (f.AggregateID == "") {
		errs = append(errs, errors.New("AggregateType and AggregateID go together"))
	}
	if f.OlderThan < 0 {
		errs = append(errs, fmt.Errorf("OlderThan %s is negative", f.OlderThan))
	}
	if f.Limit < 0 || f.Limit > MaxParked {
		errs = append(errs, fmt.Errorf("Limit %d is not between 1 and %d", f.Limit, MaxParked))
	}
	errs = append(errs, postgres.ValidateTexts(map[string]string{
		"Topic": f.Topic, "Owner": f.Owner, "ErrorClass": f.ErrorClass, "AggregateType": f.AggregateType,
		"AggregateID": f.AggregateID, "Tenant": f.Tenant, "Key": f.Key, "EventType": f.EventType,
	}))
	return errors.Join(errs...)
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

// identity lists the metadata keys that an edit must not change.
var identity = []string{
	event.IDKey, event.AggregateTypeKey, event.AggregateIDKey, event.AggregateVersionKey, event.PartitionKeyKey, event.DeliverAtKey,
	event.UUIDKey,
}

// Validate returns an error that names every invalid field.
func (e Edit) Validate() error {
	var errs []error
	if e.Topic == "" && len(e.Metadata) == 0 {
		errs = append(errs, errors.New("neither Topic nor Metadata is given"))
	}
	if e.Topic != "" {
		errs = append(errs, naming.ValidateTopic(e.Topic))
	}
	for _, key := range slices.Sorted(maps.Keys(e.Metadata)) {
		value := e.Metadata[key]
		switch {
		case slices.Contains(identity, key):
			errs = append(errs, fmt.Errorf("Metadata[%q] identifies the event and cannot be edited", key))
		case key == "" || !postgres.IsText(key) || value != nil && !postgres.IsText(*value):
			errs = append(errs, fmt.Errorf("Metadata[%q] is empty, or has a NUL byte or invalid UTF-8", key))
		}
	}
	return errors.Join(errs...)
}

// OutboxChange is what a change did, or would do, to one event of the outbox.
type OutboxChange struct {
	EventID string
	// State is the event's state after the change.
	State string
	// Differences lists the changed fields. It is empty if the event had these values already.
	Differences []Difference
	// Err says why the event was not changed: the outbox lacks it, or its state does not allow the change.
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
