package measure

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/recording"
)

const (
	// window limits the number of records that the plain producer keeps in memory.
	window = 50_000
	// warmUp is the largest number of records that warm up the connections and the broker, on a separate topic.
	warmUp = 20_000
	// maxSamples is how many records are made beforehand, so that making them is not measured; they are sent in turn.
	maxSamples = 10_000
	// plenty is the number of records that gives a stable rate. A small run sends more records than it has events.
	plenty = 100_000
	// Large records reach these sizes before they reach maxSamples and plenty.
	maxSampleBytes, plentyBytes = 32 << 20, 256 << 20
)

// PlainRate returns the records a second that the broker accepts from a plain producer. Both topics must be empty, and record
// makes the record of an event.
func PlainRate(
	ctx context.Context, options []kgo.Opt, warm, topic string, events int, record func(event int) (kgo.Record, error),
) (perSecond float64, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("plain producer: %w", err)
		}
	}()
	first, err := record(0)
	if err != nil {
		return 0, err
	}
	size := max(len(first.Value), 1)
	samples := make([]kgo.Record, min(maxSamples, maxSampleBytes/size, events))
	for n := range samples {
		if samples[n], err = record(n); err != nil {
			return 0, err
		}
	}
	// These are the relay's settings: all replicas, idempotent, no compression, the same partitioner and batch size.
	client, err := kgo.NewClient(append(slices.Clone(options),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)), kgo.MaxBufferedRecords(window))...)
	if err != nil {
		return 0, err
	}
	defer client.Close()
	if err := Produce(ctx, client, warm, samples, min(warmUp, plentyBytes/size, events)); err != nil {
		return 0, err
	}
	count := min(10*events, max(events, min(plenty, plentyBytes/size)))
	if err := Produce(ctx, client, topic, samples, count); err != nil {
		return 0, err
	}
	var m Meter
	err = recording.ScanTopic(ctx, options, topic, func(r *kgo.Record) { m.Add(r.Timestamp) })
	if err == nil && m.total != count {
		err = fmt.Errorf("%d records of %d are on the topic", m.total, count)
	}
	_, perSecond = m.Rate()
	return perSecond, err
}

// Produce sends records as fast as the client takes them, and waits for all acknowledgements.
func Produce(ctx context.Context, client *kgo.Client, topic string, samples []kgo.Record, count int) error {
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

// Appended is how many records a topic has, without reading them.
func Appended(ctx context.Context, client *kgo.Client, topic string) (n int64, err error) {
	ends, err := recording.HighWatermarks(ctx, client, topic)
	for _, end := range ends {
		n += end
	}
	return n, err
}
