package pgbroker

import (
	"context"
	_ "embed"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/keyqueue"
	"github.com/millrace-go/millrace/outbox/internal/wakeup"
)

// letGoAfter is how long a topic waits for the last handlers of a tenure, if another process can finish their events.
const letGoAfter = time.Second

//go:embed sql/replaceable.sql
var replaceableSQL string

// tenure lasts while a subscription has its cursor and the database keeps its anchor. One goroutine reads, and another saves.
type tenure struct {
	sub       *subscription
	partition *keyqueue.Partition
	began     time.Time
	end       context.CancelCauseFunc // stops the reading
	ending    atomic.Bool
	grown     chan struct{} // the topic's end has moved
	saved     atomic.Int64

	mu    sync.Mutex
	place place
}

// serve reads from start until ctx or the tenure ends.
func (s *subscription) serve(ctx context.Context, start place) {
	reading, end := context.WithCancelCause(ctx)
	t := &tenure{sub: s, began: time.Now(), end: end, grown: make(chan struct{}, 1), place: start}
	t.saved.Store(start.next)
	t.partition = s.workers.NewPartition(ctx, transport.Nowhere, t)
	s.tenure.Store(t)
	s.permit.Enter()
	defer s.reads.err.Store(nil)
	s.logger.Debug("Reading the topic", watermill.LogFields{"from": start.next})

	// Saving outlasts ctx, so that the lease holds while the last handlers finish.
	saving, stopSaving := context.WithCancel(context.WithoutCancel(ctx))
	var beside sync.WaitGroup
	beside.Go(func() { end(t.keep(saving)) })
	if s.share != nil {
		beside.Go(func() { s.share.run(reading, s.config.SaveInterval) })
	}
	end(t.follow(reading))
	t.ending.Store(true)
	s.permit.Leave()

	cause := context.Cause(reading)
	handlers := t.stopDelivering(cause)
	early := s.awaitHandlers(saving, handlers)
	stopSaving()
	beside.Wait()
	to, _ := errors.AsType[*offer](cause)
	t.release(ctx, to)
	s.tenure.Store(nil)
	if <-handlers; early && to == nil {
		t.release(ctx, nil) // stores the last handlers' progress, unless another process has continued
	}
}

// stopDelivering returns a channel that is closed when the running handlers have ended or were given up.
func (t *tenure) stopDelivering(cause error) <-chan struct{} {
	s, ended := t.sub, make(chan struct{})
	go func() {
		defer close(ended)
		switch {
		case endsTenure(cause):
			t.partition.Drop()
			s.logger.Info("Starting over", watermill.LogFields{"reason": cause.Error()})
		case errors.As(cause, new(*offer)): // nothing forces this move, so a call and its transaction each get their whole time
			s.workers.Release(max(s.config.CloseTimeout, 2*s.handlerTimeout), t.partition)
		default:
			s.workers.Release(s.config.CloseTimeout, t.partition)
		}
	}()
	return ended
}

// awaitHandlers waits for the last handlers of a tenure. It returns early if the inbox keeps their order, and every successor has their
// routes. A successor without a route would park the event of a running call, whose own transaction would then count as a duplicate.
func (s *subscription) awaitHandlers(ctx context.Context, ended <-chan struct{}) (early bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { <-ended; cancel() }()
	for s.process != nil && !s.usersRouter && s.config.Parallelism > 1 && backoff.Sleep(ctx, letGoAfter) == nil {
		var replaceable bool
		err := s.subscriber.broker.ask(ctx, replaceableSQL, []any{s.config.Consumer, s.topic, s.process.ID()}, &replaceable)
		if replaceable {
			return true
		}
		if err != nil { // the saves report an outage
			s.logger.Debug("The routes of the other replicas cannot be read", watermill.LogFields{"error": err.Error()})
		}
	}
	<-ended
	return false
}

func (t *tenure) release(ctx context.Context, to *offer) {
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	if err := t.sub.cursor.release(ctx, t.current(), to); err != nil && !endsTenure(err) {
		t.sub.logger.Error("The topic was not handed over; another process continues when the lease has ended", err, nil)
	}
}

// follow reads whenever the topic has more events and the partition has room. It returns why it has stopped.
func (t *tenure) follow(ctx context.Context) error {
	for next := t.current().next; ctx.Err() == nil; {
		at := t.current()
		if next >= at.end || t.partition.IsFull() {
			select {
			case <-t.grown:
			case <-t.sub.workers.Drained():
			case <-ctx.Done():
			}
			continue
		}
		records, err := t.sub.read(ctx, at.anchor, next)
		t.sub.note(ctx, &t.sub.reads, err)
		switch {
		case endsTenure(err):
			return err
		case err != nil:
			_ = backoff.Sleep(ctx, t.sub.config.SaveInterval) // the loop's condition looks at ctx
		case len(records) == 0: // the end was only a hint, and the next save corrects it
			t.change(func(p *place) { p.end = next })
		default:
			last := records[len(records)-1]
			next = last.Offset + 1
			t.change(func(p *place) { p.readUntil = last.Time })
			t.partition.Add(slices.Values(records))
		}
	}
	return ctx.Err()
}

// keep saves the cursor at each interval. That is also the poll for appends without a wake-up. It returns why it has stopped.
func (t *tenure) keep(ctx context.Context) error {
	// A cancelled save could renew the lease after its release.
	statements, cancel := postgres.Outlast(ctx, postgres.LastWords)
	defer cancel()
	for ctx.Err() == nil {
		at := t.current()
		end, err := t.sub.cursor.save(statements, at)
		if t.sub.note(ctx, &t.sub.saves, err); endsTenure(err) {
			return err
		}
		if err == nil {
			t.saved.Store(at.next)
			t.hear(end)
		}
		select {
		case <-time.After(t.sub.config.SaveInterval):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// hear notes that the topic's log reaches end.
func (t *tenure) hear(end int64) {
	t.change(func(p *place) { p.end = max(p.end, end) })
	wakeup.Nudge(t.grown)
}

// Passed implements keyqueue.Source.
func (t *tenure) Passed(last keyqueue.Position) {
	t.change(func(p *place) { p.next = last.Offset + 1 })
}

func (t *tenure) change(f func(*place)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f(&t.place)
}

func (t *tenure) current() place {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.place
}

func (t *tenure) stats() TopicStats {
	saved := t.saved.Load()
	at, backlog := t.current(), t.partition.Backlog()
	stats := TopicStats{
		Topic: t.sub.topic, End: max(at.end, at.next), Handled: at.next, Saved: saved,
		InFlight: backlog.Records, InFlightBytes: backlog.Bytes, OldestUnfinished: backlog.Age,
	}
	if backlog.Records > 0 {
		stats.BusyUntil = t.sub.activity.BusyUntil(t.sub.topic, transport.Nowhere)
	}
	return stats
}
