package ledger

import (
	"context"
	_ "embed"
	"errors"
	"fmt"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

//go:embed sql/committed.sql
var committedSQL string

const behindLogSQL = `select consumer, topic, kafka_partition, kafka_offset from {{schema}}.ledger_current where kind = 'behind_log'`

// behindLog is the offset from which a consumer may lack records that the topic has deleted.
type behindLog struct {
	Consumer  string `json:"consumer"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Next      int64  `json:"next"` // the first offset it had yet to read
}

// behind finds consumers whose group offset is below the start of a partition. The offset hides a gap once the consumer has skipped
// it, so earlier findings are checked again until nothing is missing. If a consumer advanced since the previous run, or the broker
// forgot its offsets, the check starts at the offset of that run. In a consumer's first run, it starts where the consumer began.
func (r *run) behind(ctx context.Context) ([]behindLog, error) {
	scan := func(b *behindLog) []any { return []any{&b.Consumer, &b.Topic, &b.Partition, &b.Next} }
	list, err := postgres.Collect(ctx, r.db, scan, r.query(behindLogSQL))
	if err != nil {
		return nil, fmt.Errorf("read the earlier findings of consumers behind the log: %w", err)
	}
	if len(r.plan.Topics) == 0 || len(r.plan.Consumers) == 0 {
		return list, nil
	}
	then, err := r.earlierOffsets(ctx)
	if err != nil {
		return nil, err
	}
	known := map[behindLog]bool{}
	for _, b := range list {
		known[b] = true
	}
	client, err := r.config.Connection.NewClient(r.logger)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	admin := ask.Kafka(client)
	for _, consumer := range r.plan.Consumers {
		committed, err := groupOffsets(ctx, admin, consumer.Name)
		if err != nil {
			return nil, err
		}
		for _, p := range r.plan.Topics {
			at, ok := committed.Lookup(p.Topic, p.Partition)
			if ok && at.Err != nil {
				return nil, fmt.Errorf("offset of consumer %s, topic %s, partition %d: %w", consumer.Name, p.Topic, p.Partition, at.Err)
			}
			ok = ok && at.At >= 0
			before, was := then[behindLog{consumer.Name, p.Topic, p.Partition, 0}]
			was = was && before <= p.End // otherwise the topic was recreated
			if !ok && !was {
				continue
			}
			b := behindLog{consumer.Name, p.Topic, p.Partition, at.At}
			if !ok {
				b.Next = before
			}
			r.plan.Committed = append(r.plan.Committed, b)
			if was {
				b.Next = min(b.Next, before)
			}
			if b.Next < p.Start && !known[b] {
				list = append(list, b)
			}
		}
	}
	return list, nil
}

// earlierOffsets returns where the check of each consumer and partition starts. Next is 0 in the keys.
func (r *run) earlierOffsets(ctx context.Context) (map[behindLog]int64, error) {
	var (
		topics     []string
		partitions []int32
		list       []behindLog
	)
	for _, p := range r.plan.Topics {
		topics, partitions = append(topics, p.Topic), append(partitions, p.Partition)
	}
	if err := r.read(ctx, r.db, postgres.Uncompiled, &list, committedSQL, pq.Array(topics), pq.Array(partitions)); err != nil {
		return nil, fmt.Errorf("read the consumers' earlier offsets: %w", err)
	}
	offsets := map[behindLog]int64{}
	for _, b := range list {
		offsets[behindLog{b.Consumer, b.Topic, b.Partition, 0}] = b.Next
	}
	return offsets, nil
}

// groupOffsets returns the offsets of the group that has the consumer's name. A group that does not exist has none.
func groupOffsets(ctx context.Context, admin *ask.Admin, consumer string) (committed kadm.OffsetResponses, err error) {
	committed, err = admin.FetchOffsets(ctx, consumer)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, fmt.Errorf("offsets of consumer %s: %w", consumer, err)
	}
	return committed, nil
}

// lostArguments returns the arguments lost_consumers to first_kept_offsets of event_counts.sql.
func (r *run) lostArguments() []any {
	var (
		consumers, topics        []string
		partitions, next, starts []int64
	)
	for _, b := range r.plan.Behind {
		for _, p := range r.plan.Topics {
			if p.Topic == b.Topic && p.Partition == b.Partition {
				consumers, topics, partitions = append(consumers, b.Consumer), append(topics, b.Topic), append(partitions, int64(b.Partition))
				next, starts = append(next, b.Next), append(starts, p.Start)
			}
		}
	}
	return []any{pq.Array(consumers), pq.Array(topics), pq.Array(partitions), pq.Array(next), pq.Array(starts)}
}
