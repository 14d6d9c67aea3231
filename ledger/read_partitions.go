package ledger

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// fetchBytes limits the compressed size of the records that one fetch buffers.
	fetchBytes = 2 << 20
	// recordsPoll is how long to wait for more records before the fetched records are looked up.
	recordsPoll = time.Second
)

// partition is the state of a partition while the run reads it.
type partition struct {
	*part
	TopicReport
	next int64
}

// readPartitions reads the open partitions at the same time, each from next to End. It gives each record to keep, and calls page
// after at most PageSize records.
func (r *run) readPartitions(
	ctx context.Context, open map[string]*partition, level kgo.IsolationLevel, keep func(*kgo.Record), page func(touched []*partition) error,
) error {
	from := map[string]map[int32]kgo.Offset{}
	for _, p := range open {
		if from[p.Topic] == nil {
			from[p.Topic] = map[int32]kgo.Offset{}
		}
		from[p.Topic][p.Partition] = kgo.NewOffset().At(p.next)
	}
	// Control records are kept because a transaction marker may be the last record of a partition.
	client, err := r.config.Connection.NewClient(r.logger, kgo.ConsumePartitions(from), kgo.KeepControlRecords(), kgo.FetchIsolationLevel(level),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxBytes(fetchBytes), kgo.FetchMaxPartitionBytes(fetchBytes/4), kgo.MaxConcurrentFetches(2))
	if err != nil {
		return err
	}
	defer client.Close()
	heard, looked := time.Now(), time.Now()
	for len(open) > 0 {
		if err := r.lease.Keep(ctx); err != nil {
			return err
		}
		touched, err := r.poll(ctx, client, open, keep)
		if err != nil {
			return err
		}
		if len(touched) > 0 {
			heard = time.Now()
		}
		if time.Since(looked) > r.config.ReadTimeout {
			gone, err := r.gone(ctx, open)
			if err != nil {
				return err
			}
			touched, looked = append(touched, gone...), time.Now()
		}
		if len(touched) == 0 {
			if touched, err = r.silent(ctx, open, time.Since(heard)); err != nil {
				return err
			}
		}
		if err := page(touched); err != nil {
			return err
		}
		for _, p := range touched {
			if p.finished {
				delete(open, p.name)
			}
		}
	}
	return nil
}

func partitionName(topic string, number int32) string { return topic + "/" + strconv.Itoa(int(number)) }

func (p *partition) finish() {
	p.finished = true
	p.place, _ = json.Marshal(topicPlace{p.End}) // a number can be encoded
}

// poll gives the records of one page to keep, and returns their partitions.
func (r *run) poll(ctx context.Context, client *kgo.Client, open map[string]*partition, keep func(*kgo.Record)) ([]*partition, error) {
	waiting, cancel := context.WithTimeout(ctx, recordsPoll)
	defer cancel()
	kept := 0
	var touched []*partition
	for kept < r.config.PageSize && waiting.Err() == nil {
		fetches := client.PollRecords(waiting, r.config.PageSize-kept)
		for _, failed := range fetches.Errors() {
			if errors.Is(failed.Err, kerr.UnknownTopicOrPartition) {
				continue // run.gone handles deleted topics
			}
			if waiting.Err() == nil || !errors.Is(failed.Err, waiting.Err()) {
				return nil, fmt.Errorf("topic %s, partition %d: %w", failed.Topic, failed.Partition, failed.Err)
			}
		}
		fetches.EachRecord(func(k *kgo.Record) {
			p := open[partitionName(k.Topic, k.Partition)]
			if p == nil || p.finished {
				return
			}
			if !slices.Contains(touched, p) {
				touched = append(touched, p)
			}
			if k.Offset < p.End && !k.Attrs.IsControl() {
				keep(k)
				kept++
				p.counts.Rows++
			}
			if p.next = k.Offset + 1; p.next >= p.End {
				p.finish()
				client.PauseFetchPartitions(map[string][]int32{k.Topic: {k.Partition}})
			}
		})
		if len(touched) > 0 && !slices.ContainsFunc(touched, func(p *partition) bool { return !p.finished }) {
			break // more may never come
		}
	}
	return touched, ctx.Err()
}

// silent finishes partitions that deliver nothing because their remaining records expired or were compacted away.
func (r *run) silent(ctx context.Context, open map[string]*partition, since time.Duration) ([]*partition, error) {
	if since < min(10*recordsPoll, r.config.ReadTimeout/2) {
		return nil, nil
	}
	now, err := r.partitions(ctx, topicsOf(slices.Collect(maps.Values(open))))
	if err != nil {
		return nil, err
	}
	var ended []*partition
	for _, p := range open {
		at := slices.IndexFunc(now, func(n TopicReport) bool { return n.Topic == p.Topic && n.Partition == p.Partition })
		if p.Compacted || at >= 0 && now[at].Start >= p.End {
			p.finish()
			ended = append(ended, p)
		}
	}
	if len(ended) == 0 && since > r.config.ReadTimeout {
		for _, p := range open {
			return nil, fmt.Errorf("topic %s, partition %d: no record from offset %d on for %s, its end is %d", p.Topic, p.Partition, p.next, since, p.End)
		}
	}
	return ended, nil
}

// gone finishes partitions that were deleted, or recreated with fewer records, because their end may never come. Their unseen
// events count as missing. It asks twice, because a broker that just started may not know a topic yet.
func (r *run) gone(ctx context.Context, open map[string]*partition) ([]*partition, error) {
	ended, err := r.shorter(ctx, slices.Collect(maps.Values(open)))
	if err != nil || len(ended) == 0 {
		return nil, err
	}
	again := time.NewTimer(recordsPoll)
	defer again.Stop()
	select {
	case <-again.C:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if ended, err = r.shorter(ctx, ended); err != nil {
		return nil, err
	}
	for _, p := range ended {
		p.finish()
	}
	return ended, nil
}

// shorter returns the partitions that are absent, or end at a lower offset than when the run began.
func (r *run) shorter(ctx context.Context, partitions []*partition) ([]*partition, error) {
	now, err := r.partitions(ctx, topicsOf(partitions))
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(partitions, func(p *partition) bool {
		at := slices.IndexFunc(now, func(n TopicReport) bool { return n.Topic == p.Topic && n.Partition == p.Partition })
		return p.finished || at >= 0 && now[at].End >= p.End
	}), nil
}

func topicsOf(partitions []*partition) []string {
	var topics []string
	for _, p := range partitions {
		topics = append(topics, p.Topic)
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}
