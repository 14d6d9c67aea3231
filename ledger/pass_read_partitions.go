package ledger

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/format/debezium"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

const (
	// fetchBytes limits the compressed size of the records that one fetch buffers.
	fetchBytes = 2 << 20
	// recordsPoll is how long to wait for more records before the fetched records are looked up.
	recordsPoll = time.Second
	// leap is the distance to the next wanted offset from which a new fetch is cheaper than reading on.
	leap = 2000
)

// partition is the state of a partition while the run reads it.
type partition struct {
	*part
	TopicReport
	topicPlace
	wanted spans // the offsets that are left to read
}

// want sets the offsets to read, from Next on. It returns false if there are none.
func (p *partition) want(offsets spans) bool {
	if p.wanted = offsets.within(p.Next, p.End); len(p.wanted) == 0 {
		p.finished = true
		return false
	}
	p.Next = p.wanted[0].First
	return true
}

// readPartitions reads the wanted offsets of the open partitions at the same time. It gives each record to keep, and calls page
// after at most PageSize records. view is records.Committed or records.Written.
func (r *run) readPartitions(
	ctx context.Context, open map[string]*partition, view []kgo.Opt, keep func(*partition, *kgo.Record), page func(touched []*partition) error,
) error {
	from := map[string]map[int32]kgo.Offset{}
	for _, p := range open {
		if from[p.Topic] == nil {
			from[p.Topic] = map[int32]kgo.Offset{}
		}
		from[p.Topic][p.Partition] = kgo.NewOffset().At(p.Next)
	}
	client, err := r.config.Connection.NewClient(r.logger, append(view, kgo.ConsumePartitions(from), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxBytes(fetchBytes), kgo.FetchMaxPartitionBytes(fetchBytes/4), kgo.MaxConcurrentFetches(2))...)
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

// poll gives the records of one page to keep, and returns their partitions.
func (r *run) poll(ctx context.Context, client *kgo.Client, open map[string]*partition, keep func(*partition, *kgo.Record)) ([]*partition, error) {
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
		fetches.EachPartition(func(fetched kgo.FetchTopicPartition) {
			p := open[partitionName(fetched.Topic, fetched.Partition)]
			if p == nil || p.finished || len(fetched.Records) == 0 {
				return
			}
			if !slices.Contains(touched, p) {
				touched = append(touched, p)
			}
			kept += p.take(fetched.Records, keep)
		})
		skipUnwanted(client, touched)
		if len(touched) > 0 && !slices.ContainsFunc(touched, func(p *partition) bool { return !p.finished }) {
			break // more may never come
		}
	}
	return touched, ctx.Err()
}

// take gives the wanted records to keep, and returns their number.
func (p *partition) take(records []*kgo.Record, keep func(*partition, *kgo.Record)) (kept int) {
	for _, k := range records {
		if p.wanted.has(k.Offset) && !k.Attrs.IsControl() {
			keep(p, debezium.Restored(k))
			kept++
		}
	}
	p.Next = records[len(records)-1].Offset + 1
	p.wanted = p.wanted.from(p.Next)
	p.finished = len(p.wanted) == 0
	p.counts.Rows += int64(kept)
	return kept
}

// skipUnwanted stops fetching the finished partitions, and moves the others to their next wanted offset if that is far away.
func skipUnwanted(client *kgo.Client, partitions []*partition) {
	finished, leaps := map[string][]int32{}, map[string]map[int32]kgo.EpochOffset{}
	for _, p := range partitions {
		switch {
		case p.finished:
			finished[p.Topic] = append(finished[p.Topic], p.Partition)
		case p.wanted[0].First-p.Next > leap:
			if leaps[p.Topic] == nil {
				leaps[p.Topic] = map[int32]kgo.EpochOffset{}
			}
			p.Next = p.wanted[0].First
			leaps[p.Topic][p.Partition] = kgo.EpochOffset{Epoch: -1, Offset: p.Next}
		}
	}
	client.PauseFetchPartitions(finished)
	client.SetOffsets(leaps)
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
		if p.Compacted || at >= 0 && now[at].Start >= p.wanted[len(p.wanted)-1].End {
			p.finished = true
			ended = append(ended, p)
		}
	}
	if len(ended) == 0 && since > r.config.ReadTimeout {
		for _, p := range open {
			return nil, fmt.Errorf("topic %s, partition %d: no record from offset %d on for %s, its end is %d", p.Topic, p.Partition, p.Next, since, p.End)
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
	if err := backoff.Sleep(ctx, recordsPoll); err != nil {
		return nil, err
	}
	if ended, err = r.shorter(ctx, ended); err != nil {
		return nil, err
	}
	for _, p := range ended {
		p.finished = true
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
