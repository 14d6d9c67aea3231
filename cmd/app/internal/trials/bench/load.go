package bench

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/outbox"
)

// One transaction of a preload writes at most batch events and batchBytes of payload. The server takes most of the time, so that
// COPY would gain nothing over the publisher.
const (
	batch      = 1000
	batchBytes = 10_000_000
)

// load derives each event from its number, so that no event has to be kept in memory.
type load struct{ aggregates, payloadBytes int }

const idFormat = "00000000-0000-7000-8000-%012x" // grows, as a UUIDv7 does

func eventID(n int) string { return fmt.Sprintf(idFormat, n) }

// number is the n of eventID.
func number(id string) (n int, ok bool) {
	if len(id) != 36 {
		return 0, false
	}
	parsed, err := strconv.ParseUint(id[24:], 16, 32)
	return int(parsed), err == nil && id == eventID(int(parsed))
}

func (l load) aggregate(n int) string { return fmt.Sprintf("order-%04d", n%l.aggregates) }

func (l load) version(n int) int64 { return int64(n/l.aggregates + 1) }

// orderChange is the payload of every event.
type orderChange struct {
	OrderID string `json:"order_id"`
	Version int64  `json:"version"`
	Event   int    `json:"event"`
	Note    string `json:"note"`
}

const (
	eventType     = "order.changed"
	aggregateType = "order"

	changeFrame = len(`{"order_id":"","version":,"event":,"note":""}`)
	noteLetters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
)

// change returns the payload of event n. Its note fills the JSON up to payloadBytes. The note is random, because PostgreSQL would
// compress a repetitive one and then store and log almost nothing.
func (l load) change(n int) orderChange {
	c := orderChange{OrderID: l.aggregate(n), Version: l.version(n), Event: n}
	note := make([]byte, l.payloadBytes-changeFrame-len(c.OrderID)-len(strconv.FormatInt(c.Version, 10))-len(strconv.Itoa(n)))
	random := rand.NewPCG(uint64(n), 0) //nolint:gosec // n is not negative
	var bits uint64
	for i := range note {
		if i%10 == 0 {
			bits = random.Uint64()
		}
		note[i], bits = noteLetters[bits%64], bits/64
	}
	c.Note = string(note)
	return c
}

func (l load) payload(n int) []byte {
	p, _ := json.Marshal(l.change(n)) // strings and numbers never fail
	return p
}

func (l load) event(n int) *message.Message {
	return event.New(eventType, l.payload(n), event.Aggregate(aggregateType, l.aggregate(n), l.version(n)), event.WithID(eventID(n)))
}

// preload writes the first events to be relayed to a topic.
func (b *stage) preload(ctx context.Context, topic string) error { return b.fill(ctx, topic, 0, 1) }

// fillers is the number of connections that write events outside a measurement. Each has its own aggregates.
const fillers = 4

// fill writes b.Events events, starting at number first. The number of aggregates must be a multiple of connections.
func (b *stage) fill(ctx context.Context, topic string, first, connections int) error {
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{MaxRows: batch}, nil)
	if err != nil {
		return err
	}
	size := min(batch, batchBytes/b.load.payloadBytes)
	var written atomic.Int64
	all, filling := errgroup.WithContext(ctx)
	for connection := range connections {
		all.Go(func() error {
			for next := connection; next < b.Events; {
				messages := make([]*message.Message, 0, size)
				err := readCommitted.IndependentTx(filling, b.db, func(ctx context.Context, _ *sql.Tx) error {
					for ; next < b.Events && len(messages) < size; next += connections {
						msg := b.load.event(first + next)
						msg.SetContext(ctx)
						messages = append(messages, msg)
					}
					return publisher.Publish(topic, messages...)
				})
				if err != nil {
					return fmt.Errorf("write events: %w", err)
				}
				b.Progress("written", int(written.Add(int64(len(messages)))), b.Events)
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	// Fresh statistics, as autovacuum keeps them in a database that has been at work for a while.
	_, err = b.db.ExecContext(ctx, "analyze millrace.outbox, millrace.outbox_receipt_batch")
	return err
}

// Writers is how many connections write at the same time.
const Writers = 16

// writing is a group of writers. Each has its own aggregates, so the events of an aggregate commit in order.
type writing struct {
	topic     string
	first     int // the number of the first event, that of the first aggregate
	size      int // events in a transaction
	commit    func(ctx context.Context, numbers []int) error
	committed [Writers]atomic.Int64
}

// newWriting returns writers of one event a transaction.
func newWriting(b *stage, topic string) (*writing, error) {
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	return &writing{topic: topic, size: 1, commit: func(ctx context.Context, numbers []int) error {
		_, err := b.write(ctx, publisher, topic, numbers[0])
		return err
	}}, err
}

// own returns how many aggregates a writer has. Aggregates are dealt to the writers in turn.
func own(writer, of int) int { return (manyAggregates - writer + of - 1) / of }

// nthOf is the number of a writer's nth event.
func nthOf(writer, nth int) int {
	return nth/own(writer, Writers)*manyAggregates + nth%own(writer, Writers)*Writers + writer
}

// run writes perSecond events a second in total, or at full speed for 0. It returns the rate that it reached.
func (w *writing) run(ctx context.Context, perSecond float64, duration time.Duration) (reached float64, err error) {
	before, start := w.total(), time.Now()
	all, ctx := errgroup.WithContext(ctx)
	for writer := range Writers {
		all.Go(func() error {
			interval := time.Duration(0)
			if perSecond > 0 {
				interval = time.Duration(float64(w.size) * manyAggregates / float64(own(writer, Writers)) / perSecond * float64(time.Second))
			}
			due := start.Add(interval * time.Duration(writer) / Writers)
			for ; time.Since(start) < duration; due = due.Add(interval) {
				if due.Sub(start) >= duration {
					return backoff.Sleep(ctx, time.Until(start.Add(duration)))
				}
				if err := backoff.Sleep(ctx, time.Until(due)); err != nil {
					return err
				}
				if err := w.one(ctx, writer); err != nil {
					return err
				}
			}
			return nil
		})
	}
	err = all.Wait()
	return float64(w.total()-before) / time.Since(start).Seconds(), err
}

// one commits a writer's next transaction.
func (w *writing) one(ctx context.Context, writer int) error {
	nth, numbers := int(w.committed[writer].Load()), make([]int, w.size)
	for i := range numbers {
		numbers[i] = w.first + nthOf(writer, nth+i)
	}
	err := w.commit(ctx, numbers)
	if err == nil {
		w.committed[writer].Add(int64(w.size))
	}
	return err
}

// counts are how many events each writer has committed.
func (w *writing) counts() (counts [Writers]int) {
	for writer := range counts {
		counts[writer] = int(w.committed[writer].Load())
	}
	return counts
}

func (w *writing) total() (n int) {
	for _, count := range w.counts() {
		n += count
	}
	return n
}

// next returns an event number above all written events.
func (w *writing) next() (n int) {
	for writer, count := range w.counts() {
		n = max(n, nthOf(writer, count))
	}
	return (n/manyAggregates + 1) * manyAggregates
}

// level writes events until all aggregates have the same version. It returns the next event number.
func (w *writing) level(ctx context.Context) (next int, err error) {
	most := 0
	for writer, count := range w.counts() {
		most = max(most, (count+own(writer, Writers)-1)/own(writer, Writers))
	}
	all, ctx := errgroup.WithContext(ctx)
	for writer := range Writers {
		all.Go(func() error {
			for int(w.committed[writer].Load()) < most*own(writer, Writers) {
				if err := w.one(ctx, writer); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return w.first + most*manyAggregates, all.Wait()
}
