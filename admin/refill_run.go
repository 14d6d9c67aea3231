package admin

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/admin/internal/refill"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/database/lease"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/outbox"
)

const (
	// A chunk is read at once, payloads and all, and is added in one transaction.
	chunkEvents = 1000
	chunkBytes  = 4 << 20

	refillPoll = 200 * time.Millisecond
)

//go:embed sql/refill_ends.sql
var refillEndsSQL string

// refillRun is one refill under way.
//
// It adds the events of topic and archive first and keeps their keys held, so the inbox sorts them and no list of them is needed. It then holds
// the keys of the outbox, and completes and releases these one after another. At the end it releases all other keys.
type refillRun struct {
	*refillPlan
	stored storedRefill
	store  *inboxstore.Store
	ends   []partitionEnd
	uptake uptake
	room   int            // events that may be added before the waiting ones are counted again
	lease  *lease.Renewer // the hold on the keys
	done   atomic.Int64   // events of this job that are in the inbox

	binaryKeys map[string]string // the inbox's key for each key that the outbox stores in Base64
}

// partitionEnd is where a partition ended at some time.
type partitionEnd struct {
	partition int32
	offset    int64
	at        time.Time
}

func newRefillRun(ctx context.Context, p *refillPlan) (*refillRun, error) {
	store, err := inboxstore.NewStore(p.inbox.DB, inboxstore.Config{Schema: p.inbox.Schema})
	if err != nil {
		return nil, err
	}
	ends, err := postgres.Collect(ctx, p.db, func(e *partitionEnd) []any { return []any{&e.partition, &e.offset, &e.at} },
		p.query(refillEndsSQL), p.request.Topic)
	if err != nil {
		return nil, fmt.Errorf("ends of the topic: %w", err)
	}
	hold := lease.New(p.request.Hold, func(ctx context.Context) error {
		return store.HoldRefilled(ctx, p.request.Consumer, p.request.Topic, p.request.Hold)
	})
	return &refillRun{binaryKeys: map[string]string{}, refillPlan: p, store: store, ends: ends, lease: hold}, nil
}

// chunk is the work of one transaction.
type chunk struct {
	events   []refill.Event
	bytes    int
	complete [][]byte // keys to release
}

func (c *chunk) add(e refill.Event) { c.events, c.bytes = append(c.events, e), c.bytes+e.Bytes }

// full lets no chunk be longer than all before it, so that the first keys are held and reported at once.
func (r *refillRun) full(c *chunk) bool {
	return int64(max(len(c.events), len(c.complete))) >= min(max(r.done.Load(), 1), chunkEvents) || c.bytes >= chunkBytes
}

// load adds the events of topic and archive whose keys wanted accepts, and leaves these keys held.
func (r *refillRun) load(ctx context.Context, wanted func(key *string) bool) error {
	add := func(events []refill.Event) error {
		lacking, err := r.inbox.Lacking(ctx, r.selected(events))
		if err != nil {
			return err
		}
		var c chunk
		var erased []refill.Event
		for _, e := range lacking {
			switch {
			case r.ofOtherType(e):
			case e.MayHaveHad: // its row was deleted after the plan
				return ErrPurged
			case e.Erased:
				erased = append(erased, e)
			case wanted(e.Key):
				c.add(e)
			}
			if r.full(&c) {
				if err := r.flush(ctx, &c); err != nil {
					return err
				}
			}
		}
		if err := r.inbox.Withhold(ctx, erased); err != nil {
			return err
		}
		return r.flush(ctx, &c)
	}
	if r.topic != nil {
		if err := r.loadTopic(ctx, add); err != nil {
			return err
		}
	}
	if r.archive == nil {
		return nil
	}
	return r.archive.Walk(ctx, func(events []refill.Event, _, _ int64) error { return add(events) })
}

// loadTopic also counts the events whose records Kafka has deleted since the plan.
func (r *refillRun) loadTopic(ctx context.Context, add func([]refill.Event) error) error {
	missing := r.topic.Wanted()
	err := r.topic.Walk(ctx, func(events []refill.Event) error {
		missing -= int64(len(events))
		return add(events)
	})
	if err == nil {
		r.report.Unavailable, r.report.FromTopic = r.report.Unavailable+missing, r.report.FromTopic-missing
	}
	return err
}

// hold adds the first event of each key to the inbox, which blocks later records of that key.
func (r *refillRun) hold(ctx context.Context) error {
	fields := watermill.LogFields{"consumer": r.request.name(), "topic": r.request.Topic, "events": r.report.Found, "keys": r.report.Keys}
	r.logger.Info("Refill begins", fields)
	if err := r.load(ctx, func(*string) bool { return true }); err != nil {
		return err
	}
	if arrived := r.report.Archived + r.report.FromTopic - r.done.Load(); arrived > 0 { // since the plan, so load has skipped them
		r.report.Present += arrived
		r.done.Add(arrived)
	}
	keys := slices.DeleteFunc(slices.Clone(r.keys), func(k *lostKey) bool { return k.key == nil })
	for first := true; len(keys) > 0 || first; first = false {
		var c chunk
		n := 0
		for ; n < len(keys) && !r.full(&c); n++ {
			c.add(keys[n].events[0])
		}
		if err := r.holdKeys(ctx, keys[:n]); err != nil {
			return err
		}
		keys = keys[n:]
		// The pass is reported even without keys, because callers wait for its end before they start the consumer.
		r.reportProgress(reconciliation.PassHold, max(r.report.Keys-int64(len(keys)), 0), r.report.Keys)
	}
	r.logger.Info("Refill holds all keys", fields)
	return nil
}

// holdKeys adds the first event of each key. An event that has taken effect meanwhile holds no key, so then the next ones follow.
func (r *refillRun) holdKeys(ctx context.Context, keys []*lostKey) error {
	for {
		var c chunk
		for _, k := range keys {
			if len(k.events) > 0 {
				c.add(k.events[0])
				k.events = k.events[1:]
			}
		}
		missed := r.report.Present + r.report.Gone
		if err := r.put(ctx, c); err != nil || r.report.Present+r.report.Gone == missed {
			return err
		}
	}
}

// fill adds the remaining events key by key, and releases each key when it is complete.
func (r *refillRun) fill(ctx context.Context, keys []*lostKey) error {
	var c chunk
	for _, k := range keys {
		if r.room <= 0 || r.full(&c) {
			if err := r.flush(ctx, &c); err != nil {
				return err
			}
			if err := r.wait(ctx); err != nil {
				return err
			}
		}
		if err := r.paceKeyless(ctx, &c, k); err != nil {
			return err
		}
		if err := r.extend(ctx, &c, k.events); err != nil {
			return err
		}
		r.room -= len(k.events)
		if k.key != nil {
			r.room-- // the first one
			c.complete = append(c.complete, []byte(cmp.Or(r.binaryKeys[*k.key], *k.key)))
		}
	}
	return r.flush(ctx, &c)
}

// extend adds events to a chunk, and flushes it whenever it is full.
func (r *refillRun) extend(ctx context.Context, c *chunk, events []refill.Event) error {
	for _, e := range events {
		if r.full(c) {
			if err := r.flush(ctx, c); err != nil {
				return err
			}
		}
		c.add(e)
	}
	return nil
}

// flush puts a chunk, reports the progress and empties the chunk.
func (r *refillRun) flush(ctx context.Context, c *chunk) error {
	if len(c.events)+len(c.complete) == 0 {
		return r.lease.Keep(ctx)
	}
	if err := r.put(ctx, *c); err != nil {
		return err
	}
	*c = chunk{}
	r.reportProgress(reconciliation.PassRefill, min(r.report.Refilled+r.report.Present+r.report.Gone, r.report.Found), r.report.Found)
	return nil
}

// put adds a chunk to the inbox.
func (r *refillRun) put(ctx context.Context, c chunk) error {
	if len(c.events)+len(c.complete) == 0 {
		return nil
	}
	records, err := r.records(ctx, c.events)
	if err != nil {
		return err
	}
	events, places, lacked := make([]inbox.Event, 0, len(records)), make([]int64, 0, len(records)), 0
	for _, e := range c.events {
		if e.Record != nil {
			events, places, lacked = append(events, *e.Record), append(places, r.order.Place(e)), lacked+1
			continue
		}
		record, ok := records[eventPlace{e.Shard, e.Position}]
		switch {
		case e.Waiting:
		case ok:
			lacked++
		default:
			r.report.Gone++
		}
		if ok {
			events, places = append(events, r.delivered(record, e)), append(places, r.order.Place(e))
		}
	}
	q := r.request
	added, err := r.store.Refill(ctx, inboxstore.Batch{
		Consumer: q.Consumer, Topic: q.Topic, Events: events, Places: places, Hold: q.Hold, Complete: c.complete,
		Skipped: q.Skipped, Handled: q.Handled, Since: q.Since, Until: q.Until,
	})
	r.report.Refilled += int64(added)
	if err != nil {
		return err
	}
	r.report.Present += int64(max(lacked-added, 0))
	r.done.Add(int64(lacked))
	return r.lease.Keep(ctx)
}

// records reads the content of events. It skips those that have left the outbox since the plan.
func (r *refillRun) records(ctx context.Context, events []refill.Event) (map[eventPlace]outbox.Record, error) {
	var lines [][]byte
	positions := map[int16][]int64{}
	for _, e := range events {
		if e.Line != nil {
			lines = append(lines, e.Line)
		} else if e.Record == nil {
			positions[e.Shard] = append(positions[e.Shard], e.Position)
		}
	}
	tables := outbox.Tables{Schema: r.config.Schema}
	all, err := tables.ArchivedRecords(ctx, r.db, lines)
	if err != nil {
		return nil, err
	}
	for shard, of := range positions {
		records, err := tables.Records(ctx, r.db, shard, of)
		if err != nil {
			return nil, fmt.Errorf("shard %d: %w", shard, err)
		}
		all = append(all, records...)
	}
	byPlace := make(map[eventPlace]outbox.Record, len(all))
	for _, record := range all {
		byPlace[eventPlace{record.Shard, record.Position}] = record
	}
	return byPlace, nil
}

// delivered returns an event as the topic would have delivered it, and notes a binary key.
func (r *refillRun) delivered(record outbox.Record, at refill.Event) inbox.Event {
	header.DecodeBinary(record.Message)
	e := inbox.Event{
		Consumer: r.request.Consumer, ID: record.EventID, Payload: record.Message.Payload, Headers: record.Message.Metadata,
		Delivery: event.Delivery{Topic: r.request.Topic}, HasDelivery: r.hasOffset(at),
	}
	if e.HasDelivery {
		e.Delivery.Partition, e.Delivery.Offset = *at.Partition, *at.Offset
	}
	if key, ok := event.Key(record.Message); ok {
		e.Delivery.Key = []byte(key)
		if at.Key != nil && *at.Key != key {
			r.binaryKeys[*at.Key] = key
		}
	} else if r.inbox.Ordered {
		e.Delivery.Key = []byte(columns.NoKey)
	}
	return e
}

// hasOffset reports whether the offset of the event's receipt can be one of the present topic. After a move to a mirror, it may lie
// far past the end. An inbox row with that offset would wait for a commit that never comes, and then raise the purge mark too far.
func (r *refillRun) hasOffset(e refill.Event) bool {
	return e.Partition != nil && e.Offset != nil && !slices.ContainsFunc(r.ends, func(end partitionEnd) bool {
		return end.partition == *e.Partition && end.offset <= *e.Offset && time.UnixMicro(e.SentAt).Before(end.at)
	})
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
		if err := r.pause(ctx); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// pause waits for refillPoll. It fails if the consumer keeps ignoring its inbox.
func (r *refillRun) pause(ctx context.Context) error {
	if err := r.checkUptake(ctx); err != nil {
		return err
	}
	return r.lease.Wait(ctx, refillPoll)
}
