package nesting

import (
	"cmp"
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// Repeat runs a user's outermost transaction with postgres.Repeat. It logs each repeat after a deadlock, because PostgreSQL lets both
// transactions wait before it ends one, and the caller sees only a slow request. attempts may be 0, and logger may be nil.
func Repeat(ctx context.Context, attempts int, logger watermill.LoggerAdapter, run func() error) error {
	var last error
	return postgres.Repeat(ctx, cmp.Or(attempts, postgres.DefaultAttempts), func() error {
		if last != nil && postgres.State(last) == postgres.Deadlock {
			guard.OrStandardError(logger).Error("A transaction runs again after a deadlock", fmt.Errorf("%w: take locks in one order. "+
				"Publish locks an event's aggregate, so publish after you have changed your rows, and sort the events by aggregate", last), nil)
		}
		last = run()
		return last
	})
}
