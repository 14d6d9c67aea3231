package ledger

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/lease"
	"github.com/millrace-go/millrace/outbox"
)

const (
	refillChunk = 50 // events that are read at once, payloads and all
	refillPoll  = 200 * time.Millisecond
)

// refillRun is one refill under way.
type refillRun struct {
	*Ledger
	store   *inbox.Store
	request RefillRequest
	report  *RefillReport
	room    int          // events that may be added before the waiting ones are counted again
	lease   *lease.Lease // the hold on the keys
	done    atomic.Int64 // events of this job that are in the inbox
}

func (l *Ledger) newRefillRun(request RefillRequest, report *RefillReport) (*refillRun, error) {
	store, err := inbox.NewStore(l.db, inbox.Config{Schema: l.config.Schema})
	if err != nil {
		return nil, err
	}
	hold := lease.New(request.Hold, func(ctx context.Context) error {
		return store.HoldRefilled(ctx, request.Consumer, request.Topic, request.Hold)
	})
	return &refillRun{Ledger: l, store: store, request: request, report: report, lease: hold}, nil
}

// hold adds the first event of each key to the inbox, which blocks later records of that key.
func (r *refillRun) hold(ctx context.Context, keys []*lostKey) error {
	fields := watermill.LogFields{"consumer": r.request.Consumer, "topic": r.request.Topic, "events": r.report.Found, "keys": r.report.Keys}
	r.logger.Info("Refill begins", fields)
	held := int64(0)
	for _, k := range keys {
		if k.key == nil {
			continue
		}
		for placed := 0; placed == 0 && len(k.events) > 0; k.events = k.events[1:] {
			var err error
			if placed, err = r.put(ctx, k.events[:1]); err != nil {
				return err
			}
			if err := r.lease.Keep(ctx); err != nil {
				return err
			}
		}
		held++
		r.tell(PassHold, held, r.report.Keys)
	}
	r.logger.Info("Refill holds all keys", fields)
	return nil
}

// fill adds the remaining events key by key, and releases each key when it is complete.
func (r *refillRun) fill(ctx context.Context, keys []*lostKey) error {
	for _, k := range keys {
		if err := r.wait(ctx); err != nil {
			return err
		}
		for len(k.events) > 0 {
			chunk := k.events[:min(len(k.events), refillChunk)]
			placed, err := r.put(ctx, chunk)
			if err != nil {
				return err
			}
			if err := r.lease.Keep(ctx); err != nil {
				return err
			}
			r.room -= placed
			k.events = k.events[len(chunk):]
			r.tell(PassRefill, r.report.Refilled+r.report.Present+r.report.Gone, r.report.Found)
		}
		if k.key == nil {
			continue
		}
		r.room-- // the first one
		if err := r.store.ReleaseRefilled(ctx, r.request.Consumer, r.request.Topic, []byte(*k.key)); err != nil {
			return err
		}
	}
	return nil
}

// put adds events of one shard to the inbox and returns how many the inbox lacked.
func (r *refillRun) put(ctx context.Context, events []lostEvent) (placed int, err error) {
	places := map[int64]lostEvent{}
	var positions []int64
	for _, e := range events {
		places[e.Position], positions = e, append(positions, e.Position)
	}
	records, err := outbox.Tables{Schema: r.config.Schema}.Records(ctx, r.db, events[0].Shard, positions)
	if err != nil {
		return 0, err
	}
	r.report.Gone += int64(len(events) - len(records))
	slices.SortFunc(records, func(a, b outbox.Record) int { return cmp.Compare(places[a.Position].place, places[b.Position].place) })
	for _, record := range records {
		outcome, err := r.refill(ctx, record, places[record.Position])
		if err != nil {
			return placed, fmt.Errorf("event %s: %w", record.EventID, err)
		}
		r.done.Add(1)
		if outcome == inbox.Duplicate {
			r.report.Present++
			continue
		}
		r.report.Refilled++
		placed++
	}
	return placed, nil
}

func (r *refillRun) refill(ctx context.Context, record outbox.Record, at lostEvent) (inbox.Outcome, error) {
	e := inbox.Event{
		Consumer: r.request.Consumer, ID: record.EventID, Payload: record.Message.Payload, Headers: record.Message.Metadata,
		Delivery: event.Delivery{Topic: r.request.Topic}, HasDelivery: at.Partition != nil && at.Offset != nil,
	}
	if e.HasDelivery {
		e.Delivery.Partition, e.Delivery.Offset = *at.Partition, *at.Offset
	}
	hold := time.Duration(0)
	if key, ok := event.Key(record.Message); ok {
		e.Delivery.Key, hold = []byte(key), r.request.Hold
	}
	return r.store.Refill(ctx, e, at.place, hold)
}

// wait blocks until fewer than MaxWaiting events wait in the inbox.
func (r *refillRun) wait(ctx context.Context) error {
	for r.room <= 0 {
		waiting, err := r.store.RefillWaiting(ctx, r.request.Consumer, r.request.Topic, r.request.MaxWaiting)
		if err != nil {
			return err
		}
		if r.room = r.request.MaxWaiting - waiting; r.room > 0 {
			break
		}
		if err := r.lease.Wait(ctx, refillPoll); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (r *refillRun) tell(pass string, done, total int64) {
	r.progress(Progress{Pass: pass, Name: r.request.Consumer, Done: done, Total: total})
}
