package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/millrace-go/millrace/inbox/internal/slots"
	"github.com/millrace-go/millrace/internal/base/attachment"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// reducedFor is how long a pool has fewer slots after an effect starved, in multiples of that effect's time limit.
const reducedFor = 4

// pools is global, because all stores of a pool together must leave two connections free. They also share one poll.
var pools attachment.Map[sql.DB, *pool]

// pool is the state that all Stores of one sql.DB share. It limits the transactions of effects. If they held every connection, an
// effect that asks for a second one would wait until it times out, and the relay would wait too.
//
// A pool must not refer to its sql.DB, or neither is ever freed.
type pool struct {
	slots slots.Pool

	mu      sync.Mutex
	pollers map[string]*poller // by schema
}

func poolOf(db *sql.DB) *pool {
	p, _ := pools.LoadOrStore(db, &pool{pollers: map[string]*poller{}})
	return p
}

// slot is the permission to run effects in one transaction. The zero slot is that of a pool without a limit.
type slot struct {
	pool   *pool
	db     *sql.DB
	held   slots.Slot
	waited time.Duration // postgres.Waited at the start
	detach func() bool
}

// acquire waits for a slot. ctx is the transaction's context: its end frees the connection, so it also frees the slot.
func (p *pool) acquire(ctx context.Context, db *sql.DB, e *Event) (slot, error) {
	connections := postgres.PoolLimit(db)
	if txcontext.From(ctx).Exists() || connections == 0 { // a nested call could wait for its caller's slot
		return slot{}, nil
	}
	use := e.use
	if e.Replayed {
		use = slots.Retry
	}
	held, err := p.slots.Acquire(ctx, e.Consumer, use, postgres.HandlerConnections(connections))
	if err != nil {
		return slot{}, infrastructure(fmt.Sprintf("wait for a connection of the pool (its limit is %d)", connections), err)
	}
	detach := context.AfterFunc(ctx, held.Release)
	return slot{pool: p, db: db, held: held, waited: postgres.Waited(db), detach: detach}, nil
}

func (s slot) release() {
	if s.pool != nil && s.detach() {
		s.held.Release()
	}
}

// explain names the pool in the error of an effect that timed out while it waited for a connection. The attempt does not count, and
// the number of slots is halved. With a single slot the attempt counts, or the event could be delivered for ever.
func (s slot) explain(effect *postgres.PoolWatch, err error, allowed time.Duration) (starved bool, _ error) {
	if s.pool == nil || !errors.Is(effect.Context.Err(), context.DeadlineExceeded) {
		return false, err
	}
	advice := "the pool had no free connection: use the handler's transaction, or raise "
	waitedForDB := effect.WaitedForSQL(err) && postgres.Waited(s.db)-s.waited > allowed/2 // a short wait, or one for another sql.DB, is no excuse
	switch ownLimit := s.db.Stats().MaxOpenConnections; {
	case effect.WaitedForPGX(), waitedForDB && ownLimit == 0:
		advice += "MaxConns of the pgxpool.Pool"
	case waitedForDB:
		advice += fmt.Sprintf("SetMaxOpenConns from %d", ownLimit)
	default:
		return false, err
	}
	if s.held.Of > 1 {
		s.pool.slots.Reduce(s.held.Of/2, time.Now().Add(reducedFor*allowed))
	}
	return s.held.Of > 1, fmt.Errorf("%s: %w", advice, err)
}
