package inbox

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/inbox/internal/slots"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/transport"
)

const (
	// cautiousBatches is how many transactions use savepoints after a transaction without them has failed. If one event in a
	// thousand fails, about one batch in twenty contains a failure.
	cautiousBatches = 20
	// busyWait is how long an event waits for company while there is no room, unless BatchConfig.Wait is set.
	busyWait = 2 * time.Millisecond
	// fillWait is how long an event waits for a full batch while effects are quick. Afterwards an even share is enough, because the
	// open transactions may have met slow effects.
	fillWait = 10 * time.Millisecond
	// maxQuickLead is above 1 because one slow batch proves little: a busy processor also delays quick effects.
	maxQuickLead = 16
)

// Batch lets concurrent calls of Once share a transaction. Up to Size events need one begin, one insert of inbox rows and one
// commit. A Batch is safe for concurrent use.
//
// On a pool with a limit, the calls spread over up to 16 transactions, and otherwise over three. Beyond three for each consumer, all
// Batches of a pool together use at most three quarters of the connections that effects may have.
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
	handler *slots.Handler

	mu      sync.Mutex
	waiting []*member // in the order of their calls
	wakeAt  time.Time // of the latest timer
	widest  int       // over how many transactions the pool lets the events spread
	givenUp int       // how many of those are unused after lost races
	running int       // shared transactions
	sharing int       // their members
	single  int       // events in a transaction of their own
	caution int       // how many more transactions use savepoints
	size    int       // at most config.Size
	calm    int       // events since the size was last adapted

	quickLead int // rises with each batch of quick effects and falls with each other one, from 0 to maxQuickLead

	unshared atomic.Bool // an effect has ended a shared transaction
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
		runtime.AddCleanup(b, (*slots.Handler).Remove, b.handler)
	}
	return b, nil
}

// Once works like Store.Once, with the same guarantees and errors, but may share the transaction. A replayed or returned event
// always gets its own transaction. An event whose Attempts are above 1 gets one too, because its failure would delay a whole batch.
// The effect's time limit starts when its turn has come.
//
// Once returns ErrBlocked while an earlier event of the key is parked. If ctx ends before effect starts, Once returns
// ErrInfrastructure, which does not count as an attempt.
func (b *Batch) Once(ctx context.Context, e Event, effect func(ctx context.Context, tx *sql.Tx) error) (Outcome, error) {
	if !e.Replayed {
		b.handler.Name(e.Consumer)
	}
	if b.config.Size <= 1 || b.unshared.Load() || e.Replayed || e.Returned != (Returned{}) {
		return b.store.Once(ctx, e, b.config.Limits, effect)
	}
	if err := e.Validate(); err != nil {
		return 0, fmt.Errorf("inbox: %w", err)
	}
	if e.Attempts > 1 {
		e.use = slots.Retry
		return b.store.Once(ctx, e, b.config.Limits, effect)
	}
	e.use = slots.Batched
	if b.startSingle(transport.BatchesAtOnce(postgres.HandlerConnections(postgres.PoolLimit(b.store.db)))) {
		defer b.endSingle()
		return b.store.Once(ctx, e, b.config.Limits, effect)
	}
	m := newMember(ctx, e, b.config.Limits)
	b.join(m)
	defer func() { // also after a panic, which waits until the member is settled
		if m.single {
			b.endSingle()
		}
	}()
	if !m.handle(effect) {
		if b.leave(m) {
			return 0, infrastructure("wait for a batch", context.Cause(ctx))
		}
		<-m.settled // the wait is short, because the transaction skips this member
	}
	if m.single {
		if b.config.OnFallback != nil && m.reason != nil {
			about := logkeys.Consumed(e.Consumer, e.Delivery.Topic, e.ID, e.Headers)
			guard.Hook(b.store.logger, "OnFallback", about, func() { b.config.OnFallback(e, m.reason) })
		}
		e.due = m.due
		return b.store.Once(ctx, e, b.config.Limits, effect)
	}
	return m.outcome, m.err
}

// startSingle reports whether an event has no reason to wait and nobody to share with. If so, call endSingle after its transaction.
func (b *Batch) startSingle(widest int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.widest = widest
	if len(b.waiting) > 0 || !b.hasRoom(1) {
		return false
	}
	b.single++
	return true
}

func (b *Batch) endSingle() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.single--
	if b.size == 1 { // there are no batches that could let it grow
		b.resize(1, 1)
	}
	b.depart()
}

// hasRoom reports whether a transaction of n events may start without waiting for company. Waiting would bring none if the next
// event has the same key, because a subscriber delivers that event only after this one.
//
// Beyond the first few, a transaction must have its even share of all events. Otherwise a backlog would splinter into many short
// transactions beside a few long ones.
func (b *Batch) hasRoom(n int) bool {
	open := b.running + b.single
	hasShare := n >= b.size || n*b.width() >= b.sharing+b.single+n && !b.filling()
	return b.config.Wait == 0 && (open < transport.MinBatchesAtOnce || open < b.width() && hasShare)
}

// filling reports whether a transaction beyond the first few must be full. If effects are quick, a small batch costs almost as much
// as a full one.
func (b *Batch) filling() bool {
	return b.quickLead > 0 && (len(b.waiting) == 0 || time.Since(b.waiting[0].since) < fillWait)
}

// mayShare reports whether a batch may start once it is full or has waited. Events in their own transactions do not count, so that
// slow ones stop no others.
func (b *Batch) mayShare() bool {
	return b.running < transport.MinBatchesAtOnce || b.config.Wait > 0 && b.running < b.width()
}

func (b *Batch) join(m *member) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting = append(b.waiting, m)
	b.depart()
}

// leave removes a waiting member. It returns false if a transaction has picked the member already.
func (b *Batch) leave(m *member) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.waiting, m)
	if i < 0 {
		return false
	}
	b.waiting = slices.Delete(b.waiting, i, i+1)
	return true
}

func (b *Batch) wake() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.depart()
}

// depart starts every batch that has room, is full, or whose first member has waited long enough.
func (b *Batch) depart() {
	wait := cmp.Or(b.config.Wait, busyWait)
	for len(b.waiting) > 0 &&
		(b.hasRoom(len(b.waiting)) || b.mayShare() && (len(b.waiting) >= b.size || time.Since(b.waiting[0].since) >= wait)) {
		members := b.pick()
		b.running++
		b.sharing += len(members)
		go b.handle(members, b.width()) // its members wait for it
	}
	switch {
	case len(b.waiting) == 0:
	case b.mayShare():
		b.wakeAfter(wait)
	case b.quickLead > 0:
		b.wakeAfter(fillWait)
	}
}

// wakeAfter calls depart once the first member has waited so long.
func (b *Batch) wakeAfter(wait time.Duration) {
	if at := b.waiting[0].since.Add(wait); !at.Equal(b.wakeAt) {
		b.wakeAt = at
		time.AfterFunc(time.Until(at), b.wake)
	}
}

// pick takes the oldest waiting members. It skips members that must not share a transaction with an earlier one.
func (b *Batch) pick() (picked []*member) {
	type key struct{ topic, key string }
	ids, keys := make(map[string]bool, b.size), make(map[key]bool, b.size)
	first := b.waiting[0].event.Consumer
	b.waiting = slices.DeleteFunc(b.waiting, func(m *member) bool {
		if len(picked) == b.size {
			return false
		}
		e := &m.event
		k := key{e.Delivery.Topic, string(e.Delivery.Key)}
		keyed := e.Delivery.Key != nil
		fits := e.Consumer == first && !ids[e.ID] && !(keyed && keys[k])
		if fits {
			picked = append(picked, m)
		}
		ids[e.ID] = true
		keys[k] = keys[k] || keyed // later events of the key must not overtake a skipped one
		return fits
	})
	return picked
}

func (b *Batch) handle(members []*member, width int) {
	result := b.share(members, b.cautious())
	if result.spoilt {
		b.beCautious()
		again := b.share(slices.DeleteFunc(slices.Clone(members), func(m *member) bool { return m.err != nil || m.reason != nil }), true)
		result.lostRace = result.lostRace || again.lostRace
	}
	b.mu.Lock()
	b.notePace(result.quick)
	b.running--
	b.sharing -= len(members)
	inTime := 0
	for _, m := range members {
		if !errors.Is(m.reason, errNoTime) {
			inTime++
		}
		if m.single = m.outcome == 0 && m.err == nil; m.single {
			b.single++
		}
	}
	if result.lostRace {
		b.giveWay(len(members), width)
	} else if len(members) > 1 {
		b.resize(len(members), inTime)
	}
	b.depart()
	b.mu.Unlock()
	for _, m := range members {
		close(m.settled)
	}
}

// notePace records whether a batch's effects were quick. Call it while sharing still includes the batch. No batch counts as quick
// while there are too few events to fill one, or while each event can have its own transaction.
func (b *Batch) notePace(quick bool) {
	if quick && len(b.waiting)+b.sharing+b.single > max(b.size, b.width()) {
		b.quickLead = min(b.quickLead+1, maxQuickLead)
	} else {
		b.quickLead = max(b.quickLead-1, 0)
	}
}

// batchResult is what a Batch learns from one shared transaction.
type batchResult struct {
	spoilt   bool // an effect spoilt the transaction, so the members with neither err nor reason must run again
	lostRace bool // the transaction lost a race for a lock
	quick    bool // see quickEffect
}

// share handles members in one transaction.
func (b *Batch) share(members []*member, savepoints bool) batchResult {
	if len(members) <= 1 || b.unshared.Load() {
		return batchResult{}
	}
	t := &sharedTx{effectTx: effectTx{store: b.store, limits: b.config.Limits}, savepoints: savepoints}
	reason := t.handle(members)
	if t.unsafe {
		b.unshared.Store(true)
	}
	if errors.Is(reason, errSpoilt) {
		return batchResult{spoilt: true, lostRace: t.lostRace}
	}
	for _, m := range members {
		if m.reason == nil {
			m.reason = reason
		}
	}
	return batchResult{lostRace: t.lostRace, quick: t.quick}
}

func (b *Batch) cautious() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.caution = max(0, b.caution-1)
	return b.caution > 0
}

func (b *Batch) beCautious() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.caution = cautiousBatches
}
