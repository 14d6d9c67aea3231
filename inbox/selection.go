package inbox

import (
	"time"

	"github.com/millrace-go/millrace/internal/inboxops"
)

// Selection selects the events named in Events. If Events is nil, it selects the events that match Filter, by default dead
// letters.
type Selection struct {
	Events []Ref
	// Filter.After and Filter.Limit are ignored.
	Filter Filter
}

// Validate returns an error that names every invalid field.
func (s Selection) Validate() error { return s.inner().Validate() }

func (s Selection) inner() inboxops.Selection {
	return inboxops.Selection{Events: s.Events, Filter: inboxops.Filter(s.Filter)}
}

// Ref names one event of one consumer.
type Ref = struct {
	Consumer string `json:"consumer"`
	EventID  string `json:"event_id"`
}

// Filter picks events that did not take effect. An empty field matches everything.
type Filter struct {
	// State is StateDead, the default, StateParked, StateBlocked or StateWaiting. Replays accept only StateDead.
	State      string
	Consumer   string
	Topic      string
	EventID    string
	ErrorClass string
	// Fingerprint selects events that failed in the same way. "none" selects events without a fingerprint.
	Fingerprint string
	Owner       string
	// Since selects events that last became dead, parked or blocked at this time or later.
	Since time.Time

	// After is ignored, because a replay takes all events that match.
	After Cursor
	// Limit is ignored too. It must not exceed 1000.
	Limit int

	// Until selects events that last became dead, parked or blocked at this time or earlier.
	Until time.Time
	// EventType selects by the metadata "event_type". For an event without it, the metadata "name" of package cqrs counts.
	EventType string
	// Error selects events whose last error contains this text. Case matters, and "…" stands for any text.
	Error string
	// Pattern is like Error, but must match the whole error.
	Pattern string
	// Tenant selects by the metadata tenant.
	Tenant string
	// Key selects by the bytes of the record key.
	Key string
}

// Validate returns an error that names every invalid field.
func (f Filter) Validate() error { return inboxops.Filter(f).Validate() }

// StateWaiting is a value of Filter.State that selects both parked and blocked events. No row has this state.
const StateWaiting = "waiting"

// Cursor is the type of Filter.After, which a replay ignores.
type Cursor = struct {
	UpdatedAt time.Time
	Consumer  string
	EventID   string
}
