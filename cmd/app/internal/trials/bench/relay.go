package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/kafka"
)

// patience is the longest wait without progress.
const patience = 30 * time.Second

// Relay compares a relay on a full outbox with a plain producer. It then measures a lightly loaded and an idle relay.
func Relay(ctx context.Context, config Config) (f Figures, err error) {
	err = on(ctx, config, manyAggregates, []string{"warm", "raw", "relay", "latency"}, func(b *stage) error {
		if err := b.preload(ctx, b.topic("relay")); err != nil {
			return err
		}
		limit, err := b.rawLimit(ctx)
		if err != nil {
			return err
		}
		if f, err = b.drain(ctx); err != nil {
			return err
		}
		f.LimitPerSecond = new(limit)
		return b.rest(ctx, b.Events, &f)
	})
	return f, err
}

// drain runs a relay until all events are on their topic and receipted, and reads them back.
func (b *stage) drain(ctx context.Context) (Figures, error) {
	used, err := b.withRelay(func(relay *child.Process) error {
		return b.awaitRelayed(ctx, relay, b.topic("relay"), b.Events, b.Events)
	})
	if err != nil {
		return Figures{}, err
	}
	f := Figures{Events: b.Events}
	f.used(used)
	var m measure.Meter
	t := newTally(b.load, b.Events)
	err = recording.ScanTopic(ctx, broker.Options(b.Brokers), b.topic("relay"), func(r *kgo.Record) {
		m.Add(r.Timestamp)
		t.add(r)
	})
	f.Seconds, f.EventsPerSecond = m.Rate()
	f.counted(t)
	return f, err
}

// awaitRelayed waits for the given numbers of records and receipts. If progress stops, it returns and missing events count as
// lost. To add little load, it polls slowly and asks the database only after all records have arrived.
func (b *stage) awaitRelayed(ctx context.Context, relay *child.Process, topic string, events, receipted int) error {
	client, err := broker.NewClient(b.Brokers)
	if err != nil {
		return err
	}
	defer client.Close()
	var last int64 = -1
	moved := time.Now()
	return relay.Wait(ctx, func(ctx context.Context) (bool, error) {
		if err := backoff.Sleep(ctx, 200*time.Millisecond); err != nil {
			return false, err
		}
		records, err := measure.Appended(ctx, client, topic)
		if err != nil {
			return false, err
		}
		b.Progress("relayed", int(min(records, int64(events))), events)
		var receipts int64
		if records >= int64(events) {
			if err := b.db.QueryRowContext(ctx, "select coalesce(sum(cardinality(positions)), 0) from millrace.outbox_receipt_batch").Scan(&receipts); err != nil {
				return false, fmt.Errorf("count receipts: %w", err)
			}
		}
		if records+receipts != last {
			last, moved = records+receipts, time.Now()
		}
		return receipts >= int64(receipted) || time.Since(moved) > patience, nil
	})
}

// HotKey measures a relay whose events all belong to one aggregate and must stay in order. It compares this with the same number
// of events over a thousand aggregates.
func HotKey(ctx context.Context, config Config) (f Figures, err error) {
	var many Figures
	err = on(ctx, config, manyAggregates, []string{"warm", "raw", "relay"}, func(b *stage) error {
		if err := b.preload(ctx, b.topic("relay")); err != nil {
			return err
		}
		if _, err := b.rawLimit(ctx); err != nil { // Warm the broker, so that both runs start alike.
			return err
		}
		many, err = b.drain(ctx)
		return err
	})
	if err != nil {
		return Figures{}, err
	}
	err = on(ctx, config, 1, []string{"relay", "latency"}, func(b *stage) error {
		if err := b.preload(ctx, b.topic("relay")); err != nil {
			return err
		}
		if f, err = b.drain(ctx); err != nil {
			return err
		}
		f.LimitPerSecond = new(many.EventsPerSecond)
		return b.rest(ctx, b.Events, &f)
	})
	f.also(many)
	return f, err
}

// rawLimit returns the records a second that the broker accepts from a plain producer.
func (b *stage) rawLimit(ctx context.Context) (float64, error) {
	return measure.PlainRate(ctx, broker.Options(b.Brokers), b.topic("warm"), b.topic("raw"), b.Events, b.load.record)
}

// record returns the record that the relay sends for event n.
func (l load) record(n int) (kgo.Record, error) {
	msg := l.event(n)
	marshaled, err := kafka.Marshaler{}.Marshal("", msg)
	if err != nil {
		return kgo.Record{}, err
	}
	key, err := marshaled.Key.Encode()
	if err != nil {
		return kgo.Record{}, err
	}
	r := kgo.Record{Key: key, Value: msg.Payload}
	for _, h := range marshaled.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(h.Key), Value: h.Value})
	}
	return r, nil
}
