package recording

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/lab"
)

var (
	//go:embed sql/tables_receipts.sql
	receiptsSQL string
	//go:embed sql/tables_quarantined.sql
	quarantinedSQL string
	//go:embed sql/tables_dead.sql
	deadSQL string
	//go:embed sql/tables_unfinished.sql
	unfinishedSQL string
)

const outboxSQL = `select event_id from {{schema}}.outbox where topic = any($1::text[]) order by position`

// Gather collects the evidence of a test run, so that Judge can check it for lost, duplicated and reordered events. It reads Millrace's
// tables first, then the topics, and then the journal, which is the test's own record of what it wrote and handled. Because of this
// order, you can call Gather while events are still being processed. If you do, set Running on the result.
//
// Millrace's tables are not trusted as evidence. They supply only the claims to check: the outbox rows, receipts, quarantined events,
// dead letters and unfinished work.
func Gather(ctx context.Context, db *sql.DB, journal *Journal, config GatherConfig) (lab.History, error) {
	if err := config.Validate(); err != nil {
		return lab.History{}, wrap("gather", err)
	}
	config.setDefaults()

	var claimed lab.History
	offsets, err := config.readOffsets(ctx, db)
	if err == nil {
		err = wrap("read tables", readTables(ctx, db, &claimed, config))
	}
	var records []lab.Record
	if err == nil {
		records, err = config.readRecords(ctx, db)
	}
	if err != nil {
		return lab.History{}, err
	}
	h, err := journal.History(ctx, db)
	h.Outbox, h.Receipts, h.Quarantined, h.DeadLetters = claimed.Outbox, claimed.Receipts, claimed.Quarantined, claimed.DeadLetters
	h.Unfinished, h.Offsets, h.Records, h.Consumers = claimed.Unfinished, offsets, records, config.Consumers
	return h, err
}

func readTables(ctx context.Context, db *sql.DB, h *lab.History, config GatherConfig) error {
	load := config.load
	topics, consumers := pq.Array(config.Topics), pq.Array(config.groups())
	return errors.Join(
		read(ctx, db, &h.Outbox, load(outboxSQL), func(rows *sql.Rows, id *string) error { return rows.Scan(id) }, topics),
		read(ctx, db, &h.Receipts, load(receiptsSQL), func(rows *sql.Rows, r *lab.Receipt) error { return rows.Scan(&r.EventID) }, topics),
		read(ctx, db, &h.Quarantined, load(quarantinedSQL), func(rows *sql.Rows, q *lab.Quarantined) error {
			return rows.Scan(&q.EventID)
		}, topics),
		read(ctx, db, &h.DeadLetters, load(deadSQL), func(rows *sql.Rows, d *lab.DeadLetter) error {
			return rows.Scan(&d.Consumer, &d.EventID, &d.Replayed)
		}, consumers),
		read(ctx, db, &h.Unfinished, load(unfinishedSQL), func(rows *sql.Rows, u *lab.Unfinished) error {
			return rows.Scan(&u.Subject, &u.Detail, &u.Consumer, &u.EventID)
		}, topics, consumers),
	)
}

// DefaultSchema is the schema of outbox and inbox unless GatherConfig names another.
const DefaultSchema = "millrace"

// GatherConfig names the sources that Gather reads.
type GatherConfig struct {
	// Schema is the PostgreSQL schema of outbox and inbox. Default: "millrace".
	Schema string
	// Kafka holds the client options: seed brokers, TLS and login. It is required, unless OnPostgres is set.
	Kafka []kgo.Opt
	// OnPostgres says that PostgreSQL is the broker. Each topic of its log counts as one partition.
	OnPostgres bool
	// Topics lists the topics to read and judge. It is required.
	Topics []string
	// Consumers lists the consumers and their topics. Default: none.
	Consumers []lab.Consumer
}

func (c *GatherConfig) setDefaults() {
	c.Schema = cmp.Or(c.Schema, DefaultSchema)
}

// Validate returns an error that names every invalid field. Empty fields take their defaults.
func (c GatherConfig) Validate() error {
	c.setDefaults()
	errs := []error{validateSchema("Schema", c.Schema)}
	if len(c.Kafka) == 0 && !c.OnPostgres {
		errs = append(errs, errors.New("Kafka: missing"))
	}
	if len(c.Topics) == 0 {
		errs = append(errs, errors.New("Topics: missing"))
	}
	return errors.Join(errs...)
}

func (c GatherConfig) load(raw string) string {
	return strings.ReplaceAll(raw, "{{schema}}", quote(c.Schema))
}

func (c GatherConfig) groups() []string {
	var groups []string
	for _, consumer := range c.Consumers {
		groups = append(groups, consumer.Name)
	}
	return groups
}

// ReadOffsets returns each consumer's committed offset for each partition of its topics.
func ReadOffsets(ctx context.Context, options []kgo.Opt, consumers []lab.Consumer) ([]lab.GroupOffset, error) {
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, wrap("read offsets", err)
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	var all []lab.GroupOffset
	for _, c := range consumers {
		fetched, err := admin.FetchOffsetsForTopics(ctx, c.Name, c.Topics...)
		if err == nil {
			err = fetched.Error()
		}
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) { // A group that never had a member is not found.
			return nil, wrap("read offsets of "+c.Name, err)
		}
		for _, topic := range c.Topics {
			ends, err := HighWatermarks(ctx, client, topic)
			if err != nil {
				return nil, err
			}
			for partition, end := range ends {
				o := lab.GroupOffset{Consumer: c.Name, Topic: topic, Partition: partition, Committed: -1, End: end}
				if committed, there := fetched.Lookup(topic, partition); there {
					o.Committed = committed.At
				}
				all = append(all, o)
			}
		}
	}
	return all, nil
}

// ReadTopics reads topics from their first record to their current high watermarks, without a consumer group. The records of a
// topic are sorted by partition and offset. options configures the Kafka client.
func ReadTopics(ctx context.Context, options []kgo.Opt, topics ...string) ([]lab.Record, error) {
	var all []lab.Record
	for _, topic := range topics {
		first := len(all)
		err := ScanTopic(ctx, options, topic, func(r *kgo.Record) { all = append(all, RecordOf(r)) })
		if err != nil {
			return nil, err
		}
		slices.SortFunc(all[first:], func(a, b lab.Record) int {
			return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
		})
	}
	return all, nil
}

// RecordOf converts a Kafka record for Judge. If the aggregate version is not a number, it becomes 0, which counts as out of order.
func RecordOf(r *kgo.Record) lab.Record {
	headers := make(map[string]string, len(r.Headers))
	for _, h := range r.Headers {
		headers[h.Key] = string(h.Value) // the last one counts
	}
	version, _ := strconv.ParseInt(headers[event.AggregateVersionKey], 10, 64)
	return lab.Record{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, EventID: headers[event.IDKey],
		Aggregate: lab.Aggregate{Type: headers[event.AggregateTypeKey], ID: headers[event.AggregateIDKey]}, Version: version,
		EventType: headers[event.TypeKey], Key: string(r.Key), PayloadHash: sha256.Sum256(r.Value),
		Scheduled: headers[event.DeliverAtKey] != "", Time: r.Timestamp,
	}
}

// ScanTopic calls each for every record up to the current high watermarks, in offset order within a partition. It keeps no
// records in memory and skips transaction markers.
func ScanTopic(ctx context.Context, options []kgo.Opt, topic string, each func(*kgo.Record)) error {
	client, err := kgo.NewClient(options...)
	if err != nil {
		return wrap("read "+topic, err)
	}
	defer client.Close()
	ends, err := HighWatermarks(ctx, client, topic)
	if err != nil {
		return err
	}
	first, err := kadm.NewClient(client).ListStartOffsets(ctx, topic)
	if err == nil {
		err = first.Error()
	}
	if err != nil {
		return wrap("first offsets of "+topic, err)
	}
	starts := map[int32]kgo.Offset{}
	for partition, end := range ends {
		if start, _ := first.Lookup(topic, partition); start.Offset < end {
			starts[partition] = kgo.NewOffset().At(start.Offset)
		}
	}
	if len(starts) == 0 {
		return nil
	}
	// The last record of a partition may be a marker. The reader must see it to detect the end.
	reader, err := kgo.NewClient(append(slices.Clone(options), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: starts}))...)
	if err != nil {
		return wrap("read "+topic, err)
	}
	defer reader.Close()
	done := map[int32]bool{}
	for len(done) < len(starts) {
		fetches := reader.PollFetches(ctx)
		for _, failed := range fetches.Errors() {
			return wrap("read "+topic, failed.Err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset < ends[r.Partition] && !r.Attrs.IsControl() {
				each(r)
			}
			if r.Offset >= ends[r.Partition]-1 {
				done[r.Partition] = true
			}
		})
	}
	return nil
}

// HighWatermarks returns the offset after the last record, for each partition of a topic.
func HighWatermarks(ctx context.Context, client *kgo.Client, topic string) (map[int32]int64, error) {
	listed, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	if err == nil {
		err = listed.Error()
	}
	if err != nil {
		return nil, wrap("high watermarks of "+topic, err)
	}
	ends := map[int32]int64{}
	listed.Each(func(o kadm.ListedOffset) { ends[o.Partition] = o.Offset })
	return ends, nil
}
