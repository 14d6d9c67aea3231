package bench

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/relayprocess"
	"github.com/millrace-go/millrace/internal/backoff"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/lab"
)

// patience is the longest wait without progress.
const patience = 30 * time.Second

// Relay compares a relay on a full outbox with a plain producer. It then measures a lightly loaded and an idle relay.
func Relay(ctx context.Context, config Config) (f Figures, err error) {
	err = on(ctx, config, load{manyAggregates}, []string{"warm", "raw", "relay", "latency"}, func(b *stage) error {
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
	used, err := b.withRelay(func(relay *relayprocess.Process) error {
		return b.awaitRelayed(ctx, relay, b.topic("relay"), b.Events, b.Events)
	})
	if err != nil {
		return Figures{}, err
	}
	f := Figures{Events: b.Events}
	f.used(used)
	var m meter
	t := newTally(b.load, b.Events)
	err = lab.ScanTopic(ctx, broker.Options(b.Brokers), b.topic("relay"), func(r *kgo.Record) {
		m.add(r.Timestamp)
		t.add(r)
	})
	f.Seconds, f.EventsPerSecond = m.rate()
	f.counted(t)
	return f, err
}

// awaitRelayed waits for the given numbers of records and receipts. If progress stops, it returns and missing events count as
// lost. To add little load, it polls slowly and asks the database only after all records have arrived.
func (b *stage) awaitRelayed(ctx context.Context, relay *relayprocess.Process, topic string, events, receipted int) error {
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
		records, err := appended(ctx, client, topic)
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

// appended is how many records a topic has, without reading them.
func appended(ctx context.Context, client *kgo.Client, topic string) (n int64, err error) {
	ends, err := lab.HighWatermarks(ctx, client, topic)
	for _, end := range ends {
		n += end
	}
	return n, err
}

// HotKey measures a relay whose events all belong to one aggregate and must stay in order. It compares this with the same number
// of events over a thousand aggregates.
func HotKey(ctx context.Context, config Config) (f Figures, err error) {
	var many Figures
	err = on(ctx, config, load{manyAggregates}, []string{"warm", "raw", "relay"}, func(b *stage) error {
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
	err = on(ctx, config, load{1}, []string{"relay", "latency"}, func(b *stage) error {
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

const (
	// rawWindow limits the number of records that the plain producer keeps in memory.
	rawWindow = 50_000
	// rawWarmUp is the largest number of records that warm up the connections and the broker, on a separate topic.
	rawWarmUp = 20_000
	// rawSamples is how many records are made beforehand, so that making them is not measured; they are sent in turn.
	rawSamples = 10_000
	// rawPlenty is the number of records that gives a stable rate. A small run sends more records than it has events.
	rawPlenty = 100_000
)

// rawLimit returns the records a second that the broker accepts from a plain producer.
func (b *stage) rawLimit(ctx context.Context) (perSecond float64, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("plain producer: %w", err)
		}
	}()
	samples := make([]kgo.Record, min(rawSamples, b.Events))
	for n := range samples {
		if samples[n], err = b.load.record(n); err != nil {
			return 0, err
		}
	}
	// These are the relay's settings: all replicas, idempotent, no compression, the same partitioner and batch size.
	client, err := broker.NewClient(b.Brokers,
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)), kgo.MaxBufferedRecords(rawWindow))
	if err != nil {
		return 0, err
	}
	defer client.Close()
	if err := produce(ctx, client, b.topic("warm"), samples, min(rawWarmUp, b.Events)); err != nil {
		return 0, err
	}
	count := min(10*b.Events, max(b.Events, rawPlenty))
	if err := produce(ctx, client, b.topic("raw"), samples, count); err != nil {
		return 0, err
	}
	var m meter
	err = lab.ScanTopic(ctx, broker.Options(b.Brokers), b.topic("raw"), func(r *kgo.Record) { m.add(r.Timestamp) })
	if err == nil && m.total != count {
		err = fmt.Errorf("%d records of %d are on the topic", m.total, count)
	}
	_, perSecond = m.rate()
	return perSecond, err
}

// produce sends records as fast as the client takes them, and waits for all acknowledgements.
func produce(ctx context.Context, client *kgo.Client, topic string, samples []kgo.Record, count int) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var pending sync.WaitGroup
	for n := 0; n < count && ctx.Err() == nil; n++ {
		r := samples[n%len(samples)]
		r.Topic = topic
		pending.Add(1)
		client.Produce(ctx, &r, func(_ *kgo.Record, err error) {
			if err != nil {
				cancel(err)
			}
			pending.Done()
		})
	}
	pending.Wait()
	return context.Cause(ctx)
}

// record returns the record that the relay sends for event n.
func (l load) record(n int) (kgo.Record, error) {
	marshaled, err := kafka.Marshaler{}.Marshal("", l.event(n))
	if err != nil {
		return kgo.Record{}, err
	}
	key, err := marshaled.Key.Encode()
	if err != nil {
		return kgo.Record{}, err
	}
	r := kgo.Record{Key: key, Value: l.payload(n)}
	for _, h := range marshaled.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(h.Key), Value: h.Value})
	}
	return r, nil
}
