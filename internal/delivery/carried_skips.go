package delivery

// A handler must not run before the earlier skips of its key have their rows, because one of them may turn out to be parked. To wait for
// their commit would double the commits of a consumer that ignores most events. So the event carries those rows in its own transaction:
//
//  1. CarrySkips takes the waiting skips out of their shared statement.
//  2. insert writes their rows, just before the handler. If it must leave one out, the transaction rolls back.
//  3. End or committed lets the skips continue. Without a commit, End first writes them by themselves, as if nothing had carried them.
//
// If a skip still has no row then, it needs its own delivery. The event gives up its attempt with errSkipsFirst, and waits for that.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/delivery/gather"
	"github.com/millrace-go/millrace/internal/transport"
)

// carryPause is how long no event carries skips after insert has left one out. The cause, such as a blocked key, usually lasts, and would
// waste a transaction each time.
const carryPause = time.Second

// errSkipsFirst wraps ErrStopping, so it is neither logged nor counted as a failure.
var errSkipsFirst = fmt.Errorf("an earlier skip of the key needs its own delivery first: %w", ErrStopping)

// CarriedSkips is the skips that travel with the next event of their key. It is safe for concurrent use, and nil stands for none.
type CarriedSkips struct {
	of   *skips
	last *gathered

	// hookWaits means that the event is a duplicate, and that DeliverAlone must call its hook after the skips' own deliveries.
	hookWaits atomic.Bool

	mu      sync.Mutex
	load    *gather.Load[roster.Arrival] // nil once the skips have continued
	inOrder bool                         // each skip has its row, or has finished its own delivery
}

// CarrySkips replaces AwaitSkips for a message whose handler runs in a transaction. Set the result as its Delivery's Carried, and
// call End when the message has its answer.
func (c *Consumer) CarrySkips(ctx context.Context) (*CarriedSkips, error) {
	position := transport.KeyPositionOf(ctx)
	if position == nil || !c.carries || !c.config.Routes.skips.mayBeCarried() {
		return nil, AwaitSkips(ctx)
	}
	of := c.config.Routes.skips
	last, _ := asidesBefore(position)
	load, earlier := of.gatherer.Take(last)
	inOrder := earlier.Await(ctx)
	switch {
	case inOrder && load != nil:
		return &CarriedSkips{of: of, last: last, load: load}, nil
	case inOrder:
		return nil, nil
	case load != nil:
		load.End(nil)
	}
	return nil, ErrOutOfOrder
}

func (s *skips) mayBeCarried() bool {
	pausedAt := s.carryPaused.Load()
	return s.gatherer != nil && !s.strictLevel.Load() && (pausedAt == nil || time.Since(*pausedAt) > carryPause)
}

// insert writes the skips' rows in the handler's transaction. The handler may run only if it returns nil.
func (c *CarriedSkips) insert(ctx context.Context, tx *sql.Tx) error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	load, inOrder := c.load, c.inOrder
	c.mu.Unlock()
	switch {
	case inOrder:
		return nil
	case load == nil:
		return errSkipsFirst
	}
	s := c.of
	written, err := s.process.InsertSkipsIn(ctx, tx, s.consumer, s.topic, load.Rows)
	switch {
	case len(written) == len(load.Rows):
		return nil
	case errors.Is(err, roster.ErrStrictLevel):
		s.strictLevel.Store(true)
	case err != nil: // if the cause lasts, each event's own transaction meets and reports it
		s.logger.Debug("Skips could not share a handler's transaction", watermill.LogFields{"events": len(load.Rows), "error": err.Error()})
	}
	s.carryPaused.Store(new(time.Now()))
	return errSkipsFirst
}

// committed is End after the commit of a transaction in which insert has succeeded.
func (c *CarriedSkips) committed(ctx context.Context) {
	c.end(ctx, func(load *gather.Load[roster.Arrival]) (ids []string) {
		for _, row := range load.Rows {
			ids = append(ids, row.EventID)
		}
		return ids
	})
}

// End writes the rows that no transaction has committed, and lets the skips continue. It reports whether each has its row. Further calls
// only repeat that answer.
func (c *CarriedSkips) End(ctx context.Context) (inOrder bool) {
	return c.end(ctx, func(load *gather.Load[roster.Arrival]) []string { return load.Write(ctx) })
}

func (c *CarriedSkips) end(ctx context.Context, write func(*gather.Load[roster.Arrival]) (written []string)) (inOrder bool) {
	if c == nil {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if load := c.load; load != nil {
		written := write(load)
		load.End(written)
		c.load, c.inOrder = nil, len(written) == len(load.Rows)
		if c.inOrder { // the skips only call their hooks, which must run before those of the event
			c.last.Await(ctx)
		}
	}
	return c.inOrder
}

// await waits until the skips have had their own deliveries. These need permits, so the caller must hold none. await returns false if a skip
// must be delivered again first.
func (c *CarriedSkips) await(ctx context.Context) bool {
	if c == nil || !c.last.Await(ctx) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.inOrder = true
	return true
}
