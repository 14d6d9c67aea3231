package admin

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

// haltPoll is how often a repair or a refill looks for an operator's order to halt.
const haltPoll = 250 * time.Millisecond

// untilHalted runs work, and ends its context when order returns a row of job_halt. The orders are read on another goroutine, so
// they also reach work that waits for the broker.
func (c *Client) untilHalted(ctx context.Context, work func(context.Context) error, order func(context.Context) postgres.Row) error {
	working, halt := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for failing := false; backoff.Sleep(working, haltPoll) == nil; {
			var cancel bool
			var actor, reason string
			err := order(working).Scan(&cancel, &actor, &reason)
			switch {
			case err == nil && cancel:
				halt(fmt.Errorf("%w by %s: %s", reconciliation.ErrCancelled, actor, reason))
			case err == nil:
				halt(fmt.Errorf("%w by %s: %s", reconciliation.ErrStopped, actor, reason))
			case !errors.Is(err, sql.ErrNoRows) && working.Err() == nil && !failing:
				c.logger.Error("Cannot read whether the job is to stop; trying again", err, nil)
			}
			failing = !errors.Is(err, sql.ErrNoRows)
		}
	})
	err := work(working)
	halt(nil)
	watching.Wait()
	if cause := context.Cause(working); err != nil && (errors.Is(cause, reconciliation.ErrStopped) || errors.Is(cause, reconciliation.ErrCancelled)) {
		return cause
	}
	return err
}
