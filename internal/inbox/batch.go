package inbox

// This file has the way into a Batch. Each call of Once becomes a member and waits. Then:
//
//   - The scheduler (batch_scheduler.go) picks the members of a transaction. batch_waiting.go decides when, and batch_size.go how many.
//   - The runner (batch_run.go) runs that transaction, and repeats it if a failed effect has rolled it back.
//   - batch_transaction.go has the steps of the transaction, and batch_effect.go those around each effect.
//   - batch_ended.go decides how a transaction has ended that the Batch could not commit.
//   - batch_member.go runs each effect on its caller's goroutine.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox/internal/slots"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/transport"
)

// Batch lets concurrent calls of Once share a transaction. Up to Size events need one begin, one insert of inbox rows and one
// commit. Effects run one after the other, each on the goroutine of its caller. An effect may run two or three times, but it
// commits once. An event that gets no result in a shared transaction falls back to Store.Once.
type Batch struct {
	store     *Store
	config    BatchConfig
	handler   *slots.Handler // tells the pool's slots that this consumer exists, so that one can be kept for it
	runner    runner
	scheduler scheduler
}

// MaxBatchSize is the largest number of events in one transaction. Each event may need a savepoint, and handlers may add a few.
// Above 64 savepoints in a transaction, every snapshot on the server has to look them up on disk.
const MaxBatchSize = 60

// BatchConfig configures a Batch. The public package's BatchConfig explains the fields.
type BatchConfig struct {
	Size       int           // the most events in one transaction; with 0 or 1, none is shared
	Wait       time.Duration // how long an event waits for its batch to fill; with 0, the load decides
	Limits     Limits
	OnFallback func(e Event, reason error) // may be nil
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
	b := &Batch{store: store, config: config, handler: &slots.Handler{}, runner: runner{store: store, limits: config.Limits}}
	b.scheduler = scheduler{wait: config.Wait, runner: &b.runner, shape: shape{largest: config.Size, size: config.Size}}
	if store != nil { // only Once needs a store
		b.handler = store.pool.slots.AddHandler()
		runtime.AddCleanup(b, (*slots.Handler).Remove, b.handler) // a Batch has no Close
	}
	return b, nil
}

// Once works like Store.Once, but may share the transaction. A replayed or returned event always gets its own transaction, as does
// a correction. A retry gets one too, because its failure would delay a whole batch.
func (b *Batch) Once(ctx context.Context, e Event, effect func(ctx context.Context, tx *sql.Tx) error) (Outcome, error) {
	if !e.Replayed {
		b.handler.Name(e.Consumer) // NewBatch could not know the consumer's name
	}
	sharingIsOff := b.config.Size <= 1 || b.runner.unshared.Load()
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
	timed := func(ctx context.Context, tx *sql.Tx) error {
		defer b.scheduler.noteEffect(time.Now())
		return effect(ctx, tx)
	}
	if b.scheduler.startSingle(&e, widest) {
		defer b.scheduler.endSingle()
		return b.store.Once(ctx, e, b.config.Limits, timed)
	}
	return b.onceAsMember(ctx, e, timed)
}

// onceAsMember lets the event wait for a shared transaction, and runs the effect whenever that transaction asks for it. If the event
// gets no result there, it falls back to Store.Once.
func (b *Batch) onceAsMember(ctx context.Context, e Event, effect func(ctx context.Context, tx *sql.Tx) error) (Outcome, error) {
	m := newMember(ctx, e, b.config.Limits)
	b.scheduler.join(m)
	// If the member falls back, the scheduler sets m.fallsBack and counts it as single. The count must go down again even if the
	// effect panics. m.fallsBack is final by then, because member.run delays a panic until the member is finished.
	defer func() {
		if m.fallsBack {
			b.scheduler.endSingle()
		}
	}()
	if !m.serve(effect) { // ctx has ended before the effect started
		if b.scheduler.leave(m) {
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
