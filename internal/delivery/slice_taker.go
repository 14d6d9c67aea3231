package delivery

import (
	"context"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/transport"
)

// halvingLogPause is the least time between two log lines about failed slices.
const halvingLogPause = time.Minute

// SliceTaker takes the slices of one subscription. It settles only the events that commit, the duplicates, and the events whose
// handler has returned event.RetryAfter. It leaves every other event to the subscriber, which delivers that as a message to the
// Consumer. So a slice never counts an attempt.
//
// A slice has no crash notes. So after a start, the first firstNotes new events of each partition are left to the Consumer.
// Later slices take the oldest events, and each is at most as long as all earlier ones together. If an event in a slice crashes the
// process, at least half of the events before it have committed. After a few restarts it is among the first, and gets a note.
type SliceTaker struct {
	config   Config
	routes   *Routes
	debezium bool // records of Debezium's outbox router have their id in a header
	store    *inbox.Store
	settler  *Settler

	// Script is nil, except in the test kit.
	Script transport.Scripted

	reporting sync.Mutex // held for the hooks of a gathered skip

	mu     sync.Mutex
	begun  map[int32]int // new events of each partition since the start, up to transport.MaxSliceEvents
	logged time.Time
}

// NewSliceTaker returns the taker for a consumer's routes of one topic.
func NewSliceTaker(config Config, debezium bool) (*SliceTaker, error) {
	store, err := config.Effect.newStore()
	if err != nil {
		return nil, err
	}
	config.Effect.Logger = guard.OrStandardError(config.Effect.Logger)
	settler, err := NewSettler(config.Settler)
	if err != nil {
		return nil, err
	}
	return &SliceTaker{config: config, routes: config.Routes, debezium: debezium, store: store, settler: settler, begun: map[int32]int{}}, nil
}

// Take admits a slice as a whole, and handles it.
func (t *SliceTaker) Take(ctx context.Context, records []transport.Record) {
	s := newSlice(t, records)
	if !t.settler.awaitResume(ctx, t.config.Name) || s.gather(ctx) {
		return
	}
	s.awaitGathered(ctx)
	if t.config.awaitPermit(ctx) != nil {
		if !stopping(ctx) { // the router is closing, but the subscriber still runs and would offer the records again at once
			s.leave(s.members...)
		}
		return
	}
	defer t.config.Permits.give()
	if !running.TryAcquire(1) { // a suspect runs alone, and the crash guard knows how to wait for that
		s.leave(s.members...)
		return
	}
	defer running.Release(1)
	s.handle(ctx)
}

// Limit returns how many records the next slice of a partition may have.
func (t *SliceTaker) Limit(partition int32) int { return max(t.count(partition, 0), firstNotes) }

// count adds n new events of a partition, and returns their sum.
func (t *SliceTaker) count(partition int32, n int) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.begun[partition] = min(t.begun[partition]+n, transport.MaxSliceEvents)
	return t.begun[partition]
}

// logHalving makes a handler visible that fails only with several events. It omits the error's text, which may quote a payload.
func (t *SliceTaker) logHalving(events int, err error) {
	t.mu.Lock()
	due := time.Since(t.logged) >= halvingLogPause
	if due {
		t.logged = time.Now()
	}
	t.mu.Unlock()
	if due {
		t.config.Effect.Logger.Info("A slice has failed and is halved", watermill.LogFields{
			"consumer": t.config.Name, "topic": t.routes.topic, "events": events, "sqlstate": postgres.State(err),
		})
	}
}
