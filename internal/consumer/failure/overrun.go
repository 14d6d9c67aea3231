package failure

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// ErrLateSuccess replaces the result of a handler that has returned nil after its context had ended.
var ErrLateSuccess = errors.New("the handler returned nil after its context had ended")

// LateSuccess returns an ErrLateSuccess. ended is the error of the handler's context.
func LateSuccess(ended error) error {
	return fmt.Errorf("%w (%w), so its work may be incomplete: return the context's error, or raise the limit that has ended the context: "+
		"HandlerTimeout, a Timeout middleware, or the subscriber's wait for an ack", ErrLateSuccess, ended)
}

// ErrMissedDeadline is the ErrLateSuccess for a deadline on the message that middleware or the handler has set.
var ErrMissedDeadline = fmt.Errorf("%w. If your handler has set that deadline itself, pass its context only to the step that needs it, "+
	"or restore the message's context with SetContext before you return", LateSuccess(context.DeadlineExceeded))

// Overrun is the error of an attempt that has failed after its HandlerTimeout.
type Overrun struct {
	Limit time.Duration
	Err   error
}

func (o *Overrun) Error() string {
	return fmt.Sprintf("the HandlerTimeout of %s has passed: %v", o.Limit, o.Err)
}

func (o *Overrun) Unwrap() error { return o.Err }

// ReportLateSuccess logs a call that has returned a result after its HandlerTimeout, once for each consumer of db. That result is recorded
// all the same, because it is the provider's answer.
func ReportLateSuccess(db *sql.DB, logger watermill.LoggerAdapter, consumer string, limit time.Duration, fields watermill.LogFields) {
	type lateSuccess struct{ consumer string }
	if _, logged := postgres.StateOf(db).Notes.LoadOrStore(lateSuccess{consumer}, true); !logged {
		logger.Error("A handler reported success after its time limit", fmt.Errorf("the HandlerTimeout of %s had ended its context, "+
			"so a part of its work may be missing: return the context's error, or raise HandlerTimeout", limit), fields)
	}
}
