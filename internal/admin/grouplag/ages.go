package grouplag

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/transport/records"
)

// TopicPartition names a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// FirstTimes returns the timestamp of the first waiting record of each partition: the next one that a consumer gets, or else the first of
// an open transaction. It leaves out partitions that have no such record, and partitions that it could not read before ctx ended. It
// opens clients with the options of model.
func FirstTimes(ctx context.Context, model *kgo.Client, partitions []progress.Partition) (map[TopicPartition]time.Time, error) {
	times, err := firstTimes(ctx, slices.Concat(model.Opts(), records.Written()), partitions, func(p progress.Partition) records.Span {
		return records.Span{First: max(p.Next(), p.Stable()), Below: p.End}
	})
	if err != nil {
		return nil, err
	}
	readable, err := firstTimes(ctx, slices.Concat(model.Opts(), records.Committed()), partitions, func(p progress.Partition) records.Span {
		return records.Span{First: p.Next(), Below: p.Stable()}
	})
	maps.Copy(times, readable)
	return times, err
}

func firstTimes(ctx context.Context, options []kgo.Opt, partitions []progress.Partition, spanOf func(progress.Partition) records.Span) (map[TopicPartition]time.Time, error) {
	from, open := map[string]map[int32]kgo.Offset{}, map[TopicPartition]int64{}
	for _, p := range partitions {
		span := spanOf(p)
		if span.First >= span.Below {
			continue
		}
		if from[p.Topic] == nil {
			from[p.Topic] = map[int32]kgo.Offset{}
		}
		from[p.Topic][p.Partition] = kgo.NewOffset().At(span.First)
		open[TopicPartition{p.Topic, p.Partition}] = span.Below
	}
	times := map[TopicPartition]time.Time{}
	if len(open) == 0 {
		return times, nil
	}
	// One batch for each partition is enough.
	client, err := kgo.NewClient(append(options, kgo.ConsumePartitions(from), kgo.FetchMaxPartitionBytes(1024))...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	for len(open) > 0 {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			break
		}
		fetches.EachRecord(func(r *kgo.Record) {
			number := TopicPartition{r.Topic, r.Partition}
			end, wanted := open[number]
			switch {
			case !wanted:
				return
			case !r.Attrs.IsControl():
				times[number] = r.Timestamp
			case r.Offset+1 < end:
				return
			}
			delete(open, number)
			client.PauseFetchPartitions(map[string][]int32{r.Topic: {r.Partition}})
		})
	}
	return times, nil
}

// Ages has the age of the oldest uncommitted record, by group and topic.
type Ages map[[2]string]time.Duration

// ReadAges reads for at most a second, because its callers have more to show. It leaves out the ages that it could not read by then.
func ReadAges(ctx context.Context, model *kgo.Client, groups []Group) (Ages, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var (
		readers errgroup.Group
		mu      sync.Mutex
	)
	readers.SetLimit(8) // each opens connections
	ages := Ages{}
	for _, g := range groups {
		readers.Go(func() error {
			times, err := FirstTimes(ctx, model, g.Partitions)
			mu.Lock()
			defer mu.Unlock()
			for p, at := range times {
				key := [2]string{g.Group, p.Topic}
				ages[key] = max(ages[key], time.Since(at))
			}
			return err
		})
	}
	return ages, readers.Wait()
}
