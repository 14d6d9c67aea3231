package outbox

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/outbox/internal/engine"
	"github.com/millrace-go/millrace/outbox/internal/tables"
)

const (
	settleLimit = 5000 // receipts of one statement
	storePause  = time.Second
	finalBound  = 5 * time.Second        // for the statements a session ends with
	stallLook   = 200 * time.Millisecond // between two looks for a stalled topic, while memory is full

	// stepBatches is the most batches that one step starts. Each takes goroutines, and thousands at once would keep the loop from
	// the keeper's updates until the lease is lost.
	stepBatches = 64
)

// session lasts from a relay's registration until the relay leaves, loses its lease or meets another anchor. One goroutine, loop,
// owns the engine. Work that waits runs in other goroutines and returns a function for loop to call.
type session struct {
	sub      *Subscriber
	emit     func(*session, *Batch)
	engine   *engine.Engine
	keeper   *keeper
	register *tables.Register
	reader   tables.Reader
	settler  tables.Settler
	parker   tables.Parker
	lanes    tables.LaneStore
	sweeper  *tables.Sweeper

	statements context.Context //nolint:containedctx // ends when closing has used up its time

	done     chan func()
	abandon  chan struct{} // closed when the session stops waiting for work in flight
	closing  <-chan struct{}
	listener *listener // nil without a DirectURL
	work     sync.WaitGroup

	once  bool // the session ends when the pending events have been tried once
	alone bool // the crash guard has limited the last batch to one event
	phase phase
	began time.Time

	now, next time.Time // when the last step began, and when the next one is due

	reads    reads
	settling chore
	settled  time.Time // when the last statement for receipts began
	parking  chore     // any statement on parked rows
	storing  chore     // frontiers, or the release of shards
	sweeping chore

	fullSweep bool // the sweep must check everything again, because shards were claimed
	claims    int  // counts the claims that returned shards
	shown     gauges
	sent      int // receipts written
	err       error
}

// runSession registers a relay and works until closing is closed, the lease is lost or the anchor changes. If limit is not
// negative, it also ends when the pending events, at most limit, have been tried once.
func (s *Subscriber) runSession(closing <-chan struct{}, l *listener, own *tables.Direct, limit int, emit func(*session, *Batch)) (sent int, err error) {
	r := tables.NewRegister(s.db, s.config.Schema, uuid.NewString(), s.config.Lease)
	r.ToLog = s.toLog
	k := newKeeper(r, limit >= 0)
	k.stats, k.checkRows = s.stats, s.checkRows
	if l != nil {
		k.freed = s.freed
		defer l.mute(false)
	}
	defer k.expire(nil)
	entered := time.Now()
	statements, endStatements := s.untilClosed(closing)
	defer endStatements()
	ctx, cancel := context.WithTimeout(statements, s.config.Lease)
	err = r.Enter(ctx, s.config.Name)
	cancel()
	if err != nil {
		s.stats.databaseErrors.Add(1)
		return 0, err
	}
	s.noteDatabase(nil, true)
	s.stats.registered.Add(1)
	defer s.stats.registered.Add(-1)
	k.extend(entered)
	x := &session{
		sub: s, emit: emit, engine: engine.New(s.config.forEngine(), limit), keeper: k, register: r,
		reader: tables.NewReader(s.db, own, s.config.Schema, r.Anchor), settler: tables.NewSettler(s.db, own, s.config.Schema, r.Anchor),
		parker: tables.NewParker(s.db, s.config.Schema, s.config.Name, r.Anchor), lanes: tables.NewLaneStore(s.db, s.config.Schema, r.Anchor),
		sweeper: tables.NewSweeper(s.db, s.config.Schema, s.config.SweepInterval),
		done:    make(chan func(), stepBatches), abandon: make(chan struct{}), closing: closing, listener: l,
		once: limit >= 0, began: entered, statements: statements,
		reads: reads{pace: pace{pause: tightPoll}, version: -1}, sweeping: chore{at: entered.Add(s.config.SweepInterval)},
	}
	defer context.AfterFunc(statements, func() { k.expire(nil) })()
	x.loop()
	x.finish()
	if errors.Is(x.err, ErrLeaseLost) {
		s.stats.leaseLosses.Add(1)
	}
	return x.sent, x.err
}

// loop starts work and applies its results until the session is over.
func (x *session) loop() {
	keeping, stopKeeping := context.WithCancel(context.Background())
	defer stopKeeping()
	x.work.Go(func() { x.keeper.run(keeping) })

	timer := time.NewTimer(0)
	defer timer.Stop()
	var bound <-chan time.Time
	closing, lease := x.closing, x.keeper.lease.Done()
	for {
		over := x.step()
		x.show()
		if over {
			return
		}
		timer.Reset(x.pause())
		select {
		case f := <-x.done:
			f()
			for range len(x.done) { // one step serves all results that are there
				(<-x.done)()
			}
		case u := <-x.keeper.updates:
			x.take(u)
		case <-timer.C:
		case <-x.listener.woken():
			x.woken()
		case <-closing:
			closing = nil
			x.stop(nil)
		case <-lease:
			lease = nil
			x.stop(context.Cause(x.keeper.lease))
		case <-bound:
			close(x.abandon)
			return
		}
		if x.phase == stopping && bound == nil {
			bound = time.After(x.sub.config.CloseTimeout)
		}
	}
}

// woken makes the session read soon.
func (x *session) woken() {
	if x.reads.failures > 0 || x.reads.pace.gathering {
		return
	}
	x.reads.pace.wake(time.Now())
	if soon := x.reads.began.Add(tightPoll); soon.Before(x.reads.at) {
		x.reads.at = soon
	}
}

// stop ends reading and sending. Events in flight are still settled. Only the first call counts.
func (x *session) stop(reason error) {
	if x.phase == stopping {
		return
	}
	x.phase, x.err = stopping, errors.Join(x.err, reason)
	for _, s := range x.engine.Shards {
		x.engine.Leave(s)
	}
}

// step starts all work that can start and reports whether the session is over. Work that waits for a time sets the next step with
// wakeBy. Other work waits for a result, and each result causes a step.
func (x *session) step() (over bool) {
	x.now = time.Now()
	x.next = x.now.Add(storePause)
	if x.phase != stopping {
		x.startAll()
	}
	if x.reads.intake == intakeFull && x.engine.Rows > 0 {
		x.wakeBy(x.now.Add(stallLook))
	}
	if x.phase != stopping {
		return false
	}
	x.startSettle()
	return !x.inFlight() && !x.storing.running && !x.sweeping.running
}

func (x *session) startAll() {
	x.engine.TryHeld(x.now)
	x.engine.HoldStalled(x.now)
	x.startSettle() // before bringing in more
	// Parking and sweeping start before reading, because a read reserves all free memory.
	x.startParking()
	x.startSweep()
	x.startRead()
	x.startBatches()
	x.startSettle()
	x.startParking()
	if x.once && x.phase == working && !x.inFlight() { // so the steps above started nothing
		x.stop(nil)
		return
	}
	x.startStore()
	if at := x.engine.WakeAt(); !at.IsZero() {
		x.wakeBy(at)
	}
}

// async runs f in another goroutine. The loop then calls the function that f returned.
func (x *session) async(f func(ctx context.Context) func()) {
	x.work.Go(func() {
		ctx, cancel := context.WithTimeout(x.statements, max(x.sub.config.Lease, finalBound))
		defer cancel()
		x.post(f(ctx))
	})
}

// post passes f to the loop, or drops it if the loop has ended.
func (x *session) post(f func()) {
	select {
	case x.done <- f:
	case <-x.abandon:
	}
}

// take applies the keeper's update to the engine.
func (x *session) take(u update) {
	if x.phase == stopping {
		return
	}
	x.phase = working
	for _, t := range u.lost {
		if s := x.engine.Shards[t.Shard]; s != nil && s.Token == t {
			x.engine.Lose(s)
			x.sub.logger.Info("Shard taken over by another relay", watermill.LogFields{"shard": t.Shard})
		}
	}
	for _, c := range u.claims {
		x.engine.Adopt(c)
		if c.TakenOver {
			x.sub.stats.takeovers.Add(1)
		}
	}
	if len(u.claims) > 0 {
		x.fullSweep = true
		x.reads.at = time.Time{}
		x.claims++
		x.engine.Version = 0 // an operator may have changed their parked rows since the claim read them
		x.sub.logger.Info("Claimed shards: this relay sends the events in these parts of the outbox",
			watermill.LogFields{"claimed": len(u.claims), "owned": len(x.engine.Owned())})
	}
	if owned := x.engine.Owned(); !x.once && len(owned) > u.share {
		for _, s := range owned[u.share:] {
			x.engine.Leave(s)
		}
	}
	if x.once && len(x.engine.Shards) == 0 {
		x.stop(ErrLeaseHeld)
	}
}

func (x *session) send(b *engine.Batch) {
	x.work.Go(func() {
		survived := func() {}
		if b.Suspect {
			survived = x.suspect(b)
		}
		began := time.Now()
		if !b.Reported() {
			x.emit(x, &Batch{events: b, ctx: x.contextOf(b)})
		}
		survived()
		x.post(func() {
			acknowledged := len(x.engine.Acked)
			failure := x.engine.BatchEnded(b, time.Now())
			x.sub.stats.tally(b)
			x.report(b, began, len(x.engine.Acked) > acknowledged, failure)
		})
	})
}

// finish abandons unfinished work, releases the shards and leaves the register.
func (x *session) finish() {
	select {
	case <-x.abandon:
	default:
		close(x.abandon)
	}
	x.work.Wait()
	defer x.sub.stats.show(x.shown, gauges{})
	if !x.once {
		x.sub.stats.moved()
	}
	ctx, cancel := context.WithTimeout(x.statements, finalBound)
	defer cancel()
	left := x.engine.GiveBack()
	if err := errors.Join(x.settler.Release(ctx, left), x.register.Leave(ctx), x.announce(ctx)); err != nil {
		x.failed(err)
	}
}

// contextOf returns the context in which the publisher gets a batch.
func (x *session) contextOf(b *engine.Batch) context.Context {
	if x.sub.toLog {
		return tables.Sending{Anchor: x.register.Anchor, Items: b.Items}.Into(x.keeper.lease)
	}
	return transport.WithPartitions(x.keeper.lease, b.Partitions)
}
