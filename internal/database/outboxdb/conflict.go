package outboxdb

import (
	"fmt"

	"github.com/millrace-go/millrace/internal/base/kind"
)

// ErrConflict is outbox.ErrConflict. It matches every ConflictError.
var ErrConflict = kind.Conflict.New("the event is in the outbox already")

// ConflictError means that the outbox already has an event with the same event_id, or with the same type, topic and aggregate
// version.
type ConflictError struct {
	// Constraint is the violated constraint: outbox_pkey (event_id) or outbox_aggregate_version_key.
	Constraint string

	// EventIDs are all events of the failed statement. At least one of them conflicts.
	EventIDs []string

	// Err is the driver's error.
	Err error

	Taken  string // describes the conflicting aggregate version, if it is known
	Advice string
}

func (e *ConflictError) Error() string {
	if e.Taken != "" {
		return fmt.Sprintf("another event in the outbox has %s%s: %v", e.Taken, e.Advice, e.Err)
	}
	if len(e.EventIDs) == 1 {
		return fmt.Sprintf("%v: event_id %q%s: %v", ErrConflict, e.EventIDs[0], e.Advice, e.Err)
	}
	return fmt.Sprintf("%v: one of %d events%s: %v", ErrConflict, len(e.EventIDs), e.Advice, e.Err)
}

// Unwrap returns ErrConflict and the driver's error.
func (e *ConflictError) Unwrap() []error { return []error{ErrConflict, e.Err} }
