package failure

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// ErrLateSuccess rolls back a handler that has returned nil after its HandlerTimeout.
var ErrLateSuccess = fmt.Errorf("the handler returned nil after its context had ended (%w), so its transaction was rolled back: "+
	"return the context's error, or raise HandlerTimeout", context.DeadlineExceeded)

// Overrun is the error of an attempt that has failed after its HandlerTimeout.
type Overrun struct {
	Limit time.Duration
	Err   error
}

func (o *Overrun) Error() string {
	return fmt.Sprintf("the HandlerTimeout of %s has passed: %v", o.Limit, o.Err)
}

func (o *Overrun) Unwrap() error { return o.Err }

// ReportLateSuccess logs a handler that has returned nil after its HandlerTimeout, once for each consumer of db.
func ReportLateSuccess(db *sql.DB, logger watermill.LoggerAdapter, consumer string, limit time.Duration, fields watermill.LogFields) {
	type lateSuccess struct{ consumer string }
	if _, logged := postgres.StateOf(db).Notes.LoadOrStore(lateSuccess{consumer}, true); !logged {
		logger.Error("A handler reported success after its time limit", fmt.Errorf("the HandlerTimeout of %s had ended its context, "+
			"so a part of its work may be missing: return the context's error, or raise HandlerTimeout", limit), fields)
	}
}
