package admintype

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// MaxPage is the largest Filter.Limit, and the largest page of a replay's events.
const MaxPage = 1000

// MaxSelection limits the length of Selection.Events and the number of events that one retry, discard or assignment changes.
const MaxSelection = 10_000

// maxErrorFilter limits Filter.Error and Filter.Pattern, in bytes.
const maxErrorFilter = 16 << 10

// Filter picks the events that a consumer has not finished. An empty field matches everything.
type Filter struct {
	// State is inbox.StateDead, the default, inbox.StateParked, inbox.StateBlocked or inbox.StateWaiting.
	State      string
	Consumer   string
	Topic      string
	EventID    string
	ErrorClass string
	// Fingerprint selects events that failed in the same way. "none" selects events without a fingerprint.
	Fingerprint string
	Owner       string
	// Since and Until select by the time at which an event last became dead, parked or blocked. Both are inclusive.
	Since, Until time.Time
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

	// After continues a listing: fill it from the last event that you have read. The zero value starts at the oldest event.
	After Cursor
	// Limit is the size of a page, at most MaxPage. The default is 100.
	Limit int
}

// Validate returns an error that names every invalid field.
func (f Filter) Validate() error {
	var errs []error
	if !slices.Contains([]string{"", inbox.StateDead, inbox.StateParked, inbox.StateBlocked, inbox.StateWaiting}, f.State) {
		errs = append(errs, fmt.Errorf("State %q is none of dead, parked, blocked and waiting", f.State))
	}
	if f.Limit < 0 || f.Limit > MaxPage {
		errs = append(errs, fmt.Errorf("Limit %d is not between 1 and %d", f.Limit, MaxPage))
	}
	if !f.Until.IsZero() && f.Until.Before(f.Since) {
		errs = append(errs, errors.New("Until is before Since"))
	}
	if max(len(f.Error), len(f.Pattern)) > maxErrorFilter {
		errs = append(errs, fmt.Errorf("Error or Pattern has more than %d bytes", maxErrorFilter))
	}
	errs = append(errs, postgres.ValidateTexts(map[string]string{
		"Consumer": f.Consumer, "Topic": f.Topic, "EventID": f.EventID, "ErrorClass": f.ErrorClass, "Fingerprint": f.Fingerprint,
		"Owner": f.Owner, "EventType": f.EventType, "Tenant": f.Tenant, "Error": f.Error, "Pattern": f.Pattern,
		"After.Consumer": f.After.Consumer, "After.EventID": f.After.EventID,
	}))
	return errors.Join(errs...)
}

// Cursor is a place in a listing.
type Cursor = struct {
	UpdatedAt time.Time
	Consumer  string
	EventID   string
}

// Selection selects the events named in Events. If Events is nil, it selects the events that match Filter, by default dead
// letters.
type Selection struct {
	Events []inbox.Ref
	// Filter.After and Filter.Limit are ignored.
	Filter Filter
}

// Validate returns an error that names every invalid field.
func (s Selection) Validate() error {
	errs := []error{s.Filter.Validate()}
	if len(s.Events) > MaxSelection {
		errs = append(errs, fmt.Errorf("Events are more than %d", MaxSelection))
	}
	if s.Events != nil && len(s.Events) == 0 {
		errs = append(errs, errors.New("Events is empty"))
	}
	return errors.Join(errs...)
}

// InboxChange is what a change did, or would do, to one event of a consumer.
type InboxChange struct {
	inbox.Ref
	State string // the state before the change
	// Err says why the event was not changed: the consumer has no row for it, or its state does not allow the change.
	Err error
}

// ErrorCount counts the events that have the same consumer, topic, fingerprint and last error.
type ErrorCount struct {
	Consumer    string `json:"consumer"`
	Topic       string `json:"topic"`
	Fingerprint string `json:"fingerprint"`
	// Pattern is the error's text, with "…" for each part that has many values, such as an id. Use it as Filter.Pattern.
	Pattern string `json:"pattern"`
	Count   int64  `json:"count"`
}
