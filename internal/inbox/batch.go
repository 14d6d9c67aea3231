package inbox

// This file has the way into a Batch. Each call of Once becomes a member and waits. Then:
//
//   - batch_waiting.go decides when the waiting members start a transaction, and which of them do.
//   - batch_run.go runs that transaction on a goroutine of its own, and repeats it if a failed effect has rolled it back.
//   - batch_transaction.go has the steps of the transaction, and batch_effect.go those around each effect.
//   - batch_member.go runs each effect on its caller's goroutine.
//   - batch_size.go adapts the number and the size of the transactions afterwards.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox/internal/slots"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/transport"
)

// Batch lets concurrent calls of Once share a transaction. Up to Size events need one begin, one insert of inbox rows and one
// commit. A Batch is safe for concurrent use.
//
// On a pool with a limit, the calls spread over up to 16 transactions, and otherwise over three. All Batches of a pool together use
// at most three quarters of the connections that effects may have. The first three transactions of each consumer are exempt from
// that limit.
//
// Use it for effects of a few statements. A slow effect delays its whole batch, and locks are kept until the batch ends.
//
// Effects that share a transaction can lock rows in any order and deadlock. So an effect in a batch waits for a lock for only a
// twentieth of PostgreSQL's deadlock_timeout, 50 ms by default. After that it waits alone, for up to Limits.LockTimeout. Each
// lost race halves the number of transactions, down to three, and only then their size. Both grow again while no race is lost.
//
// Effects run one after the other in call order, each on the goroutine of its caller. Two events with the same id or key never
// share a transaction.
//
// # Failures
//
// An effect may run two or three times, but it commits once. No event becomes a dead letter because another event failed.
//
// If an effect fails, panics or ends its goroutine, the Batch rolls all effects back and repeats them with a savepoint each. The
// next transactions use savepoints from the start. A savepoint undoes only the failed effect, whose inbox row is then removed.
//
// The same call falls back to Store.Once, with a transaction of its own, in these cases:
//   - The shared transaction did not commit, for example after a lost connection.
//   - The effect or an earlier one lost a race for a lock.
//   - The shared transaction did not start the effect within half of deadlock_timeout, at most one second.
//   - The effect failed after another effect had run in the same transaction.
//
// # Rules for effects
//
// Later effects see the transaction state of earlier ones, such as SET LOCAL and temporary tables. Undo that state, or do not use
// a Batch. Do not use the transaction after the effect has returned, because it belongs to another event by then.
//
// An effect must not commit or roll back: see Store.Once. After an effect has committed, or has rolled back in SQL, the Batch shares
// no more transactions. With lib/pq, the Batch cannot always tell which effect has ended the transaction. Other events that have
// run in that transaction can then become dead letters.
type Batch struct {
	store   *Store
	config  BatchConfig
	handler *slots.Handler // tells the pool's slots that this consumer exists, so that one can be kept for it

	// unshared is set once an effect has ended a shared transaction. From then on, each event gets its own transaction.
	unshared atomic.Bool

	mu sync.Mutex // guards the fields below

	// These fields say where the calls of Once are now.
	waiting []*member // the members that no transaction has picked yet, in the order of their calls
	running int       // the number of open shared transactions
	sharing int       // the number of members in those transactions
	single  int       // the number of events in a transaction of their own
	timerAt time.Time // when the latest timer of startBatchesAfter fires

	// These fields are what the Batch has learned from earlier transactions. batch_size.go and batch_run.go adapt them.
	size           int // the most events in one transaction for now; at most config.Size
	widest         int // over how many transactions the pool lets the events spread
	widthCut       int // how many of those transactions the Batch leaves unused, because of lost races
	calmEvents     int // the events since the last lost race, or since the last change of size or width
	quickLead      int // the lead of quick batches over slow ones; above 0, events wait a little for full batches
	savepointsLeft int // counts down the transactions that use savepoints after a failure
}

// MaxBatchSize is the largest number of events in one transaction. Each event may need a savepoint, and handlers may add a few.
// Above 64 savepoints in a transaction, every snapshot on the server has to look them up on disk.
const MaxBatchSize = 60

// BatchConfig configures a Batch.
type BatchConfig struct {
	// Size is the largest number of events that share a transaction, at most MaxBatchSize. With 0, the default, or 1, each event has
	// its own transaction.
	Size int
	// Wait is how long an event waits for its batch to fill. By default it starts at once, and events gather only while the
	// other transactions are open. A Wait gives fuller batches under light load, but limits each key to one event in that time.
	Wait time.Duration
	// Limits apply to each event, as in Store.Once. IdleTimeout also applies to the shared transaction.
	Limits Limits
	// OnFallback is called for each event that falls back to its own transaction, on the goroutine that called Once. Frequent calls
	// mean that batches do not suit your handlers.
	OnFallback func(e Event, reason error)
}

// Validate returns an error that names every invalid field.
func (c BatchConfig) Validate() error {
	errs := []error{c.Limits.Validate()}
	if c.Size < 0 || c.Size > MaxBatchSize {
		errs = append(errs, fmt.Errorf("Size: %d is not between 0 and %d", c.Size, MaxBatchSize))
	}
	if c.Wait < 0 {
		errs = append(errs, errors.New("Wait is negative"))
	}
	return errors.Join(errs...)
}

// NewBatch returns a Batch that uses store. It fails if config is invalid.
func NewBatch(store *Store, config BatchConfig) (*Batch, error) {
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("inbox: batch: %w", err)
	}
	config.Limits.setDefaults()
	b := &Batch{store: store, config: config, size: config.Size, handler: &slots.Handler{}}
	if store != nil { // only Once needs a store
		b.handler = store.pool.slots.AddHandler()
		runtime.AddCleanup(b, (*slots.Handler).Remove, b.handler) // a Batch has no Close
	}
	return b, nil
}

// Once works like Store.Once, with the same guarantees and errors, but may share the transaction. A replayed or returned event always
// gets its own transaction, as does a correction. An event whose Attempts are above 1 gets one too, because its failure would delay a
// whole batch. The time that an effect waits for earlier effects does not count towards Limits.HandlerTimeout. As in Store.Once, an
// effect that returns nil after its context has ended is rolled back.
//
// Once returns ErrBlocked while an earlier event of the key is parked. If ctx ends before effect starts, Once returns
// ErrInfrastructure, which does not count as an attempt.
func (b *Batch) Once(ctx context.Context, e Event, effect func(ctx context.Context, tx *sql.Tx) error) (Outcome, error) {
	if !e.Replayed {
		b.handler.Name(e.Consumer) // NewBatch could not know the consumer's name
	}
	sharingIsOff := b.config.Size <= 1 || b.unshared.Load()
	mayHaveRow := e.Replayed || e.Returned != (Returned{}) // a batch only inserts rows, and cannot take an existing one
	if sharingIsOff || mayHaveRow || e.isCorrection() {
		return b.store.Once(ctx, e, b.config.Limits, effect)
	}
	if err := e.Validate(); err != nil {
		return 0, fmt.Errorf("inbox: %w", err)
	}
	if e.Attempts > 1 {
		e.slotUse = slots.Retry
		return b.store.Once(ctx, e, b.config.Limits, effect)
	}
	e.slotUse = slots.Batched
	// Under light load, the event has nobody to share with, and starts at once in its own transaction.
	connections := postgres.HandlerConnections(postgres.PoolLimit(b.store.db))
	widest := transport.BatchesAtOnce(connections)
	if b.startSingle(widest) {
		defer b.endSingle()
		return b.store.Once(ctx, e, b.config.Limits, effect)
	}
	return b.onceAsMember(ctx, e, effect)
}

// onceAsMember lets the event wait for a shared transaction, and runs the effect whenever that transaction asks for it. If the event
// gets no result there, it falls back to Store.Once.
func (b *Batch) onceAsMember(ctx context.Context, e Event, effect func(ctx context.Context, tx *sql.Tx) error) (Outcome, error) {
	m := newMember(ctx, e, b.config.Limits)
	b.join(m)
	// If the member falls back, runBatch sets m.fallsBack and counts it in b.single. The count must go down again even if the
	// effect panics. m.fallsBack is final by then, because member.run delays a panic until the member is finished.
	defer func() {
		if m.fallsBack {
			b.endSingle()
		}
	}()
	if !m.serve(effect) { // ctx has ended before the effect started
		if b.leave(m) {
			return 0, infrastructure("wait for a batch", context.Cause(ctx))
		}
		<-m.finished // a transaction has picked the member already, but skips its effect
	}
	if !m.fallsBack {
		return m.outcome, m.err
	}
	if b.config.OnFallback != nil && m.fallbackReason != nil {
		about := logkeys.Consumed(e.Consumer, e.Delivery.Topic, e.ID, e.Headers)
		guard.Hook(b.store.logger, "OnFallback", about, func() { b.config.OnFallback(e, m.fallbackReason) })
	}
	e.budget = m.budget // lets Store.Once excuse a timeout if the detour has used up most of the time
	return b.store.Once(ctx, e, b.config.Limits, effect)
}
