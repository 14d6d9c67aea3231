package ledger

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// haltPoll is how often a repair or a refill looks for an operator's order to halt.
const haltPoll = 250 * time.Millisecond

var (
	// ErrStopped means that an operator has stopped a repair or a refill, through package job. The same call continues it.
	ErrStopped = errors.New("stopped")
	// ErrCancelled means that an operator has cancelled a repair or a refill. A refill has first finished each key that it had begun.
	ErrCancelled = errors.New("cancelled")
)

// untilHalted runs work, and ends its context when order returns a row of job_halt. The orders are read on another goroutine, so
// they also reach work that waits for the broker.
func (l *Ledger) untilHalted(ctx context.Context, work func(context.Context) error, order func(context.Context) postgres.Row) error {
	working, halt := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for failing := false; ; {
			select {
			case <-working.Done():
				return
			case <-time.After(haltPoll):
			}
			var cancel bool
			var actor, reason string
			err := order(working).Scan(&cancel, &actor, &reason)
			switch {
			case err == nil && cancel:
				halt(fmt.Errorf("%w by %s: %s", ErrCancelled, actor, reason))
			case err == nil:
				halt(fmt.Errorf("%w by %s: %s", ErrStopped, actor, reason))
			case !errors.Is(err, sql.ErrNoRows) && working.Err() == nil && !failing:
				l.logger.Error("Cannot read whether the job is to stop; trying again", err, nil)
			}
			failing = !errors.Is(err, sql.ErrNoRows)
		}
	})
	err := work(working)
	halt(nil)
	watching.Wait()
	if cause := context.Cause(working); err != nil && (errors.Is(cause, ErrStopped) || errors.Is(cause, ErrCancelled)) {
		return cause
	}
	return err
}
