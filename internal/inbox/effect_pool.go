package inbox

// This file keeps effects from using up a connection pool. A transaction needs a slot before it takes a connection, and there are
// fewer slots than connections. Package slots decides which consumer gets a free one.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/base/attachment"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox/internal/slots"
)

// reducedFor says how long a pool keeps fewer slots after an effect has timed out while it waited for a connection (noteStarvation).
// It is a multiple of that effect's time limit. With the default of 30 s, that is two minutes.
const reducedFor = 4

// pools has the shared state of each sql.DB. It is global, because all Stores on a sql.DB together must leave two connections free.
// Their subscriptions also share one query for due events (subscriber_shared_poll.go).
var pools attachment.Map[sql.DB, *pool]

// pool is the state that all Stores of one sql.DB share. It limits the transactions of effects. If they held every connection, an
// effect that asks for a second one would wait until it times out, and the relay would wait too.
//
// A pool must not refer to its sql.DB, or neither is ever freed.
type pool struct {
	slots   slots.Pool
	pollers pollers
}

func poolOf(db *sql.DB) *pool {
	p, _ := pools.LoadOrStore(db, &pool{pollers: pollers{bySchema: map[string]*poller{}}})
	return p
}

// slot is the permission to run effects in one transaction. A transaction that needs no permission, for example on a pool without a
// limit, has the zero slot.
type slot struct {
	pool    *pool
	db      *sql.DB
	granted slots.Slot
	waited  time.Duration // how long all callers of db had waited for connections when the slot was granted
	detach  func() bool   // keeps the end of the context from freeing the slot; returns false if it has done so already
}

// acquire waits for a slot. ctx is the transaction's context: its end frees the connection, so it also frees the slot.
func (p *pool) acquire(ctx context.Context, db *sql.DB, e *Event) (slot, error) {
	connections := postgres.PoolLimit(db)
	// A call from within another effect needs no slot. It could wait for ever for the slot that its own caller holds.
	nested := txcontext.From(ctx).Exists()
	unlimited := connections == 0
	if nested || unlimited {
		return slot{}, nil
	}
	// Retries and batches may each have only a share of the slots, so that they cannot block all other events.
	use := e.slotUse
	if e.Replayed { // a parked event counts as a retry
		use = slots.Retry
	}
	allSlots := postgres.HandlerConnections(connections)
	granted, err := p.slots.Acquire(ctx, e.Consumer, use, allSlots)
	if err != nil {
		return slot{}, infrastructure(fmt.Sprintf("wait for a connection of the pool (its limit is %d)", connections), err)
	}
	detach := context.AfterFunc(ctx, granted.Release)
	return slot{pool: p, db: db, granted: granted, waited: postgres.Waited(db), detach: detach}, nil
}

// free gives the slot back, unless it is the zero slot, or the end of its context has freed it already.
func (s slot) free() {
	if s.pool != nil && s.detach() {
		s.granted.Release()
	}
}

// noteStarvation checks whether an effect has starved: it timed out while it waited for a second connection, which other effects
// held. If so, noteStarvation halves the number of slots for a while, and adds advice to err. allowed is the time that the effect
// had.
//
// starved means that the attempt must not count. It is false if there was only one slot, because fewer effects cannot help then,
// and the event would be delivered for ever.
func (s slot) noteStarvation(effect *postgres.PoolWatch, err error, allowed time.Duration) (starved bool, _ error) {
	if s.pool == nil || !errors.Is(effect.Context.Err(), context.DeadlineExceeded) {
		return false, err
	}
	advice := "the pool had no free connection: use the handler's transaction, or raise "
	// The effect may have waited only briefly, or for another sql.DB. So the total waiting time of this sql.DB must also have grown
	// by half of the effect's time.
	waitedForDB := effect.WaitedForSQL(err) && postgres.Waited(s.db)-s.waited > allowed/2
	ownLimit := s.db.Stats().MaxOpenConnections // with 0, the limit is that of the pgx pool behind the sql.DB
	switch {
	case effect.WaitedForPGX(), waitedForDB && ownLimit == 0:
		advice += "MaxConns of the pgxpool.Pool"
	case waitedForDB:
		advice += fmt.Sprintf("SetMaxOpenConns from %d", ownLimit)
	default:
		return false, err
	}
	allSlots := s.granted.Of // how many slots the pool had when it granted this one
	starved = allSlots > 1
	if starved {
		s.pool.slots.Reduce(allSlots/2, time.Now().Add(reducedFor*allowed))
	}
	return starved, fmt.Errorf("%s: %w", advice, err)
}
