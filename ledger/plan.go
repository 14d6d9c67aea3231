package ledger

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/coordinator"
	"github.com/millrace-go/millrace/internal/postgres"
)

var (
	//go:embed sql/plan_store.sql
	planStoreSQL string
	//go:embed sql/plan_topics.sql
	planTopicsSQL string
	//go:embed sql/plan_consumers.sql
	planConsumersSQL string
	//go:embed sql/behind_log.sql
	behindLogSQL string
	//go:embed sql/committed.sql
	committedSQL string
)

// plan is what a run compares, as ledger_run keeps it.
type plan struct {
	Sources          []string          `json:"sources"`
	Targets          []string          `json:"targets"`
	OpenTransactions []OpenTransaction `json:"open_transactions"`

	Ready     bool          `json:"ready"` // prepare has set the fields below
	Topics    []TopicReport `json:"topics"`
	Consumers []Consumer    `json:"consumers"`
	Behind    []behindLog   `json:"behind"`
	Committed []behindLog   `json:"committed"` // how far each consumer is: the next run begins to look there
	Read      bool          `json:"read"`      // the topic pass is done and the start offsets are updated
}

// newPlan returns the part of a plan that comes from the configuration.
func (l *Ledger) newPlan() plan {
	p := plan{Sources: []string{}, Targets: []string{}, OpenTransactions: []OpenTransaction{}, Topics: []TopicReport{}, Consumers: []Consumer{}}
	for _, s := range l.config.Sources {
		p.Sources = append(p.Sources, s.Name())
	}
	for _, t := range l.config.Targets {
		p.Targets = append(p.Targets, t.Name())
	}
	return p
}

// prepare lists topics and consumers, and reads the end offsets. It runs after the watermark, so the offsets cover every receipt of
// the run.
func (r *run) prepare(ctx context.Context) error {
	if r.plan.Ready {
		return nil
	}
	var topics []string
	if err := r.survey(ctx, &topics, planTopicsSQL); err != nil {
		return fmt.Errorf("topics: %w", err)
	}
	r.plan.Consumers = r.config.Consumers
	if len(r.plan.Consumers) == 0 {
		if err := r.survey(ctx, &r.plan.Consumers, planConsumersSQL, r.watermark.Snapshot); err != nil {
			return fmt.Errorf("consumers: %w", err)
		}
	}
	var err error
	if r.plan.Topics, err = r.partitions(ctx, topics); err != nil {
		return err
	}
	if r.plan.Behind, err = r.behind(ctx); err != nil {
		return err
	}
	r.plan.Ready = true
	return r.storePlan(ctx)
}

// partitions says where every partition begins and ends. A topic that does not exist has none.
func (r *run) partitions(ctx context.Context, topics []string) ([]TopicReport, error) {
	list := []TopicReport{}
	if len(topics) == 0 {
		return list, nil
	}
	client, err := r.config.Connection.NewClient(r.logger)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	ends, err := admin.ListEndOffsets(ctx, topics...)
	if err != nil {
		return nil, fmt.Errorf("ends of the topics: %w", err)
	}
	starts, err := admin.ListStartOffsets(ctx, topics...)
	if err != nil {
		return nil, fmt.Errorf("starts of the topics: %w", err)
	}
	for _, end := range ends.Offsets().Sorted() {
		start, ok := starts.Lookup(end.Topic, end.Partition)
		if ok && start.Err == nil {
			list = append(list, TopicReport{Topic: end.Topic, Partition: end.Partition, Start: min(start.Offset, end.At), End: end.At})
		}
	}
	for _, listed := range []kadm.ListedOffsets{ends, starts} {
		var failed error
		listed.Each(func(o kadm.ListedOffset) {
			if o.Err != nil && !errors.Is(o.Err, kerr.UnknownTopicOrPartition) {
				failed = fmt.Errorf("topic %s, partition %d: %w", o.Topic, o.Partition, o.Err)
			}
		})
		if failed != nil {
			return nil, failed
		}
	}
	return list, compacted(ctx, admin, list)
}

// compacted marks the partitions of topics that are compacted.
func compacted(ctx context.Context, admin *kadm.Client, partitions []TopicReport) error {
	var topics []string
	for _, p := range partitions {
		topics = append(topics, p.Topic)
	}
	topics = slices.Compact(topics)
	if len(topics) == 0 {
		return nil
	}
	configs, err := admin.DescribeTopicConfigs(ctx, topics...)
	if err != nil {
		return fmt.Errorf("settings of the topics: %w", err)
	}
	is := map[string]bool{}
	for _, c := range configs {
		if c.Err != nil {
			return fmt.Errorf("settings of topic %s: %w", c.Name, c.Err)
		}
		for _, setting := range c.Configs {
			is[c.Name] = is[c.Name] || setting.Key == "cleanup.policy" && strings.Contains(setting.MaybeValue(), "compact")
		}
	}
	for i := range partitions {
		partitions[i].Compacted = is[partitions[i].Topic]
	}
	return nil
}

// reread updates the partitions' start offsets, so records that expired during the pass do not count as missing.
func (r *run) reread(ctx context.Context) error {
	if r.plan.Read {
		return nil
	}
	now, err := r.partitions(ctx, r.topicNames())
	if err != nil {
		return err
	}
	for i, p := range r.plan.Topics {
		for _, n := range now {
			if n.Topic == p.Topic && n.Partition == p.Partition {
				r.plan.Topics[i].Start = max(p.Start, min(n.Start, p.End))
			}
		}
	}
	r.plan.Read = true
	return r.storePlan(ctx)
}

func (r *run) topicNames() []string {
	var topics []string
	for _, p := range r.plan.Topics {
		topics = append(topics, p.Topic)
	}
	return slices.Compact(topics)
}

func (r *run) storePlan(ctx context.Context) error {
	p, err := json.Marshal(r.plan)
	if err != nil {
		return err
	}
	n, err := postgres.Affected(postgres.Exec(ctx, r.db, r.query(planStoreSQL), r.id, r.lease.Until, string(p)))
	if err == nil && n == 0 {
		err = ErrLost
	}
	return err
}

// classifyArguments returns $1 to $9 of classify.sql: the watermark, the run, the partitions and the consumers.
func (r *run) classifyArguments() []any {
	var (
		topics             []string
		partitions, starts []int64
		ends               []int64
		compact            []bool
	)
	for _, p := range r.plan.Topics {
		topics, partitions = append(topics, p.Topic), append(partitions, int64(p.Partition))
		starts, ends, compact = append(starts, p.Start), append(ends, p.End), append(compact, p.Compacted)
	}
	consumers, read := r.plan.pairs()
	return []any{
		r.watermark.Snapshot, r.id, pq.Array(topics), pq.Array(partitions), pq.Array(starts), pq.Array(ends), pq.Array(compact),
		pq.Array(consumers), pq.Array(read),
	}
}

// pairs lists each consumer once for each of its topics.
func (p plan) pairs() (consumers, topics []string) {
	for _, c := range p.Consumers {
		for _, topic := range c.Topics {
			consumers, topics = append(consumers, c.Name), append(topics, topic)
		}
	}
	return consumers, topics
}

// behindLog is the offset from which a consumer may lack records that the topic has deleted.
type behindLog struct {
	Consumer  string `json:"consumer"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Next      int64  `json:"next"` // the first offset it had yet to read
}

// behind finds consumers whose group offset is below the start of a partition. The offset hides a gap once the consumer has skipped
// it, so earlier findings are checked again until nothing is missing. If a consumer advanced since the previous run, or the broker
// forgot its offsets, the check starts at the offset of that run.
func (r *run) behind(ctx context.Context) ([]behindLog, error) {
	scan := func(b *behindLog) []any { return []any{&b.Consumer, &b.Topic, &b.Partition, &b.Next} }
	list, err := postgres.Collect(ctx, r.db, scan, r.query(behindLogSQL))
	if err != nil {
		return nil, fmt.Errorf("read the earlier findings of consumers behind the log: %w", err)
	}
	if len(r.plan.Topics) == 0 || len(r.plan.Consumers) == 0 {
		return list, nil
	}
	committedThen, err := postgres.Collect(ctx, r.db, scan, r.query(committedSQL))
	if err != nil {
		return nil, fmt.Errorf("read the consumers' earlier offsets: %w", err)
	}
	then := map[behindLog]int64{}
	for _, b := range committedThen {
		then[behindLog{b.Consumer, b.Topic, b.Partition, 0}] = b.Next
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
	admin := kadm.NewClient(client)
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

// groupOffsets returns the offsets of the group that has the consumer's name. A group that does not exist has none.
func groupOffsets(ctx context.Context, admin *kadm.Client, consumer string) (committed kadm.OffsetResponses, err error) {
	err = coordinator.Await(ctx, func() (err error) {
		committed, err = admin.FetchOffsets(ctx, consumer)
		return err
	})
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, fmt.Errorf("offsets of consumer %s: %w", consumer, err)
	}
	return committed, nil
}

// lostArguments returns $18 to $22 of event_counts.sql.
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
