package pipeline

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// roomTimeout is how long Open waits for a full server. That lets another process close its idle connections, or shut down.
const roomTimeout = time.Minute

// roomWait is the wait of one call of Open for a server that allows no more connections.
type roomWait struct {
	logger watermill.LoggerAdapter
	since  time.Time // of the first refusal
}

// try repeats a step while the server is full.
func (w *roomWait) try(ctx context.Context, step func(context.Context) error) error {
	return backoff.Retry(ctx, func() (again bool, err error) {
		switch err = step(ctx); {
		case !postgres.IsFull(err):
			return ctx.Err() != nil && !w.since.IsZero(), err // Retry then ends, and names the refusal
		case w.since.IsZero():
			w.since = time.Now()
			w.logger.Error("The database allows no more connections; the start waits for one", err, watermill.LogFields{"timeout": roomTimeout.String()})
		case time.Since(w.since) >= roomTimeout:
			return false, fmt.Errorf("no free connection within %s: %w", roomTimeout, err)
		}
		return true, err
	})
}
