package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

const (
	nameBatch = "millrace-batch"

	// At the highest rate, fastWriters writers keep at most maxUnhandled events on their way. The limit stops them from starving the handler.
	fastWriters, maxUnhandled = 16, 600
)

func parseEndToEnd(args []string) (queueOptions, error) {
	o, err := parsePubSub("end-to-end", timeEndToEnd, nameMillrace, nameBatch, nameOutbox)(args)
	o.open, o.peer = (*queueTurn).openEndToEnd, nameOutbox
	return o, err
}

func endToEndServices() map[string]orderService {
	return map[string]orderService{
		nameMillrace: millraceService{},
		nameBatch:    millraceService{batch: 60},
		nameOutbox:   watermillService{relay: measure.Forwarder{Tuned: true}},
	}
}

// openEndToEnd returns a pubSub whose relay also runs the handler.
func (t *queueTurn) openEndToEnd(ctx context.Context) (pubSub, error) {
	s := endToEndServices()[t.contender]
	if err := s.createTables(ctx, t.turn); err != nil {
		return pubSub{}, err
	}
	q, err := s.open(ctx, t, false)
	return pubSub{relay: q.run, close: q.close}, err
}

// timeEndToEnd measures the way from a writer's BEGIN to the end of the handler's insert, and then checks the effects.
func timeEndToEnd(ctx context.Context, t *queueTurn, ps pubSub) (measured []namedFigure, err error) {
	writers, err := t.openDB(driverPGX)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, writers.Close()) }()
	e := &endToEnd{
		turn: t, service: endToEndServices()[t.contender], writers: writers, unhandled: make(chan struct{}, maxUnhandled), began: map[int]time.Time{},
	}
	t.write, t.run, t.afterEffect, t.eventsPerEffect = e.enter, ps.relay, e.arrive, 1
	t.gaps = rand.New(rand.NewPCG(1, 2)) // the same for each contender
	err = t.whileRunning(ctx, func(ctx context.Context) (err error) {
		measured, err = e.measure(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	var f queueFigures
	if err := t.count(ctx, &f); err != nil {
		return nil, err
	}
	if f.Lost != 0 || f.Duplicated != 0 || f.Reordered != 0 {
		return nil, fmt.Errorf("%d events were lost, %d duplicated and %d out of order", f.Lost, f.Duplicated, f.Reordered)
	}
	return measured, nil
}

type endToEnd struct {
	turn      *queueTurn
	service   orderService
	writers   *sql.DB
	unhandled chan struct{} // has an element for each event that is on its way

	mu    sync.Mutex
	began map[int]time.Time
	took  []time.Duration // in the order of arrival
}

func (e *endToEnd) measure(ctx context.Context) ([]namedFigure, error) {
	t := e.turn
	t.options.rate = busyRate
	if err := t.flow(ctx, t.options.events); err != nil { // a consumer's first events cost more
		return nil, err
	}
	cpu, err := t.cost(ctx, t.options.duration)
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	median := measure.Median(e.took[max(len(e.took)-int(t.options.duration/t.options.flowInterval()), 0):])
	e.mu.Unlock()
	quiet, err := e.quietCosts(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := e.highestRate(ctx, t.options.duration/2); err != nil { // lets the writers get ahead
		return nil, err
	}
	highest, err := e.highestRate(ctx, t.options.duration)
	if err != nil {
		return nil, err
	}
	if err := t.awaitHandled(ctx); err != nil {
		return nil, err
	}
	busy := []namedFigure{
		{fmt.Sprintf("%d/s, p50 in ms", busyRate), median / float64(time.Millisecond)},
		{fmt.Sprintf("%d/s, PostgreSQL's µs for each event", busyRate), cpu},
		{"highest rate, events/s", highest},
	}
	return append(busy, quiet...), t.awaitCommits(ctx)
}

// quietCosts measures PostgreSQL's CPU under a light flow, and then without events.
func (e *endToEnd) quietCosts(ctx context.Context) ([]namedFigure, error) {
	t := e.turn
	t.options.rate = quietRate
	light, err := t.cost(ctx, t.options.duration)
	if err != nil {
		return nil, err
	}
	if err := backoff.Sleep(ctx, t.options.duration/2); err != nil { // lets the last receipts and commits pass
		return nil, err
	}
	idle, err := t.postgresCPU(func() error { return backoff.Sleep(ctx, t.options.duration) })
	if err != nil {
		return nil, err
	}
	return []namedFigure{
		{fmt.Sprintf("%d/s, PostgreSQL's µs for each event", quietRate), light},
		{"idle, PostgreSQL's µs each second", float64(idle.Microseconds()) / t.options.duration.Seconds()},
	}, nil
}

// highestRate returns the rate of the writers or of the handler, whichever is lower.
func (e *endToEnd) highestRate(ctx context.Context, duration time.Duration) (float64, error) {
	t := e.turn
	var entered atomic.Int64
	began, before := time.Now(), t.handled.Load()
	write := func() error { return e.enter(ctx, []int{t.written + int(entered.Add(1)) - 1}) }
	written, err := repeat(ctx, fastWriters, write, func(int) bool { return time.Since(began) < duration })
	t.written += written
	return float64(min(int64(written), t.handled.Load()-before)) / time.Since(began).Seconds(), err
}

func (e *endToEnd) enter(ctx context.Context, numbers []int) error {
	e.mu.Lock()
	e.began[numbers[0]] = time.Now()
	e.mu.Unlock()
	select {
	case e.unhandled <- struct{}{}:
		return placeOrder(ctx, e.service, e.writers, e.turn.topic, e.turn.newChange(numbers[0]))
	case <-time.After(patience):
		return fmt.Errorf("a writer has waited %s for the handler", patience)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (e *endToEnd) arrive(_ context.Context, n int) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	began, first := e.began[n]
	if !first {
		e.turn.handled.Add(-1) // book counts every attempt
		return nil
	}
	delete(e.began, n)
	e.took = append(e.took, time.Since(began))
	<-e.unhandled
	return nil
}
