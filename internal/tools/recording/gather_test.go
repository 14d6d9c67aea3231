package recording_test

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/lib/pq" // driver "postgres"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/lab"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// bench runs Millrace and a journal on real services.
type bench struct {
	t       *testing.T
	db      *sql.DB
	journal *recording.Journal
	outbox  *outbox.ContextPublisher
	config  recording.GatherConfig
	topic   string
	stock   string
}

func newBench(t *testing.T) *bench {
	t.Helper()
	b := &bench{t: t, db: testkit.Migrated(t), topic: testkit.Topic(t, 3), stock: testkit.Group(t)}
	var err error
	b.journal, err = recording.NewJournal(recording.JournalConfig{})
	require.NoError(t, err)
	require.NoError(t, b.journal.Create(t.Context(), b.db))
	require.NoError(t, b.journal.Create(t.Context(), b.db), "again")
	require.NoError(t, b.journal.Watch(t.Context(), b.db, recording.DefaultSchema))
	b.outbox, err = outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	b.config = recording.GatherConfig{
		Kafka: []kgo.Opt{kgo.SeedBrokers(testkit.Kafka(t)...), kgo.DisableClientMetrics()}, Topics: []string{b.topic},
		Consumers: []lab.Consumer{{Name: b.stock, Topics: []string{b.topic}}},
	}
	return b
}

var errRolledBack = errors.New("rolled back")

// write carries out an operation as a writer of the lab does.
func (b *bench) write(n, version int, end error) {
	b.t.Helper()
	ctx := context.Background()
	payload := fmt.Appendf(nil, `{"version":%d}`, version)
	c := lab.Committed{
		EventID: id(n, version), Topic: b.topic, EventType: "order.changed", Aggregate: order(n), Version: int64(version),
		PayloadHash: sha256.Sum256(payload), Amount: int64(version),
	}
	o := lab.Operation{ID: "do-" + c.EventID, Aggregate: c.Aggregate, Version: c.Version, EventIDs: []string{c.EventID}}
	require.NoError(b.t, b.journal.Note(ctx, b.db, o))
	err := outbox.IndependentTx(ctx, b.db, func(ctx context.Context, tx *sql.Tx) error {
		if err := b.journal.Change(ctx, tx, o.ID, c); err != nil {
			return err
		}
		msg := event.New(c.EventType, payload, event.Aggregate(c.Aggregate.Type, c.Aggregate.ID, c.Version), event.WithID(c.EventID))
		if err := b.outbox.Publish(b.topic, event.InTx(ctx, msg, tx)); err != nil {
			return err
		}
		return end
	})
	require.ErrorIs(b.t, err, end)
	o.Outcome = lab.OK
	if end != nil {
		o.Outcome = lab.Failed
	}
	require.NoError(b.t, b.journal.Note(ctx, b.db, o))
}

// relay sends the committed events.
func (b *bench) relay() {
	b.t.Helper()
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: testkit.Kafka(b.t)}}, nil)
	require.NoError(b.t, err)
	defer func() { require.NoError(b.t, publisher.Close()) }()
	f, err := forwarder.NewForwarder(b.db, publisher, forwarder.Config{}, nil)
	require.NoError(b.t, err)
	_, err = f.RunOnce(context.Background(), 1000)
	require.NoError(b.t, err)
	require.NoError(b.t, f.Close())
}

// consume handles events until the group reaches the topic's end. The event named by poison fails.
func (b *bench) consume(poison string) {
	b.t.Helper()
	p, err := pipeline.New(b.db, pipeline.Config{
		Connection: kafka.Connection{Brokers: testkit.Kafka(b.t)}, ConsumeOnly: true, Retry: middleware.Retry{MaxRetries: middleware.NoRetries},
		Subscriber: kafka.SubscriberConfig{CommitInterval: 100 * time.Millisecond},
	}, nil)
	require.NoError(b.t, err)
	require.NoError(b.t, p.Handle(b.stock, b.topic, func(msg *message.Message) error {
		e, err := event.Parse(msg)
		if err != nil {
			return err
		}
		if e.ID == poison {
			return event.Permanent(errors.New("poison"))
		}
		tx, _ := event.TxFromContext(msg.Context())
		effect := lab.Effect{
			Consumer: b.stock, EventID: e.ID, Aggregate: lab.Aggregate{Type: e.AggregateType, ID: e.AggregateID}, Version: e.AggregateVersion,
		}
		return b.journal.Apply(msg.Context(), tx, effect, e.AggregateVersion)
	}))
	ended := make(chan error, 1)
	go func() { ended <- p.Run(context.Background()) }()
	require.Eventually(b.t, func() bool {
		offsets, err := recording.ReadOffsets(context.Background(), b.config.Kafka, b.config.Consumers)
		if err != nil {
			return false
		}
		for _, o := range offsets {
			if o.End > max(o.Committed, 0) {
				return false
			}
		}
		return true
	}, time.Minute, 50*time.Millisecond)
	require.NoError(b.t, p.Close())
	require.NoError(b.t, <-ended)
}

func (b *bench) judge() (lab.History, []lab.Violation) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	h, err := recording.Gather(ctx, b.db, b.journal, b.config)
	require.NoError(b.t, err)
	return h, lab.Judge(h)
}

func TestAWholeHistoryIsGatheredAndHealthy(t *testing.T) {
	b := newBench(t)
	for version := 1; version <= 3; version++ {
		for n := range 4 {
			b.write(n, version, nil)
		}
	}
	b.write(1, 4, errRolledBack)

	h, violations := b.judge()
	require.NotEmpty(t, violations, "nothing was sent yet")
	h.Running = true
	require.Empty(t, lab.Judge(h))

	b.relay()
	b.consume(id(2, 3))
	h, violations = b.judge()
	require.Empty(t, violations)
	require.Len(t, h.Operations, 13)
	require.Len(t, h.Committed, 12)
	require.Len(t, h.Outbox, 12, "dead letters are another topic")
	require.Len(t, h.Receipts, 12)
	require.Len(t, h.Effects, 11)
	require.Equal(t, []lab.DeadLetter{{Consumer: b.stock, EventID: id(2, 3)}}, h.DeadLetters)
	require.Len(t, h.Offsets, 3)
	require.True(t, h.Settlements[0].Claim)
	require.False(t, h.Settlements[len(h.Settlements)-1].Claim)
	require.Empty(t, h.Faults, "shards nobody had are not taken over")
	require.False(t, h.Records[0].Time.IsZero())
	require.NoError(t, b.journal.Drop(t.Context(), b.db))
	_, err := b.db.Exec("update millrace.outbox_shard set relay_id = gen_random_uuid(), claim_id = gen_random_uuid() where shard = 0")
	require.NoError(t, err, "nothing is left that would note a claim")
}

func TestStateOfTheTablesIsFound(t *testing.T) {
	for name, c := range map[string]struct {
		sql  string
		kind lab.Kind
	}{
		"an event nobody committed": {`insert into millrace.outbox (event_id, topic) values ('never', $1)`, lab.Atomicity},
		"an event is gone":          {`delete from millrace.outbox where topic = $1 and event_id = 'order-0-v1'`, lab.Atomicity},
		"a receipt of an owner before": {`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
			select shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version - 1 from millrace.outbox_receipt_batch
			 where $1 <> '' limit 1`, lab.Unfenced},
		"a claim that counts by two": {`update millrace.outbox_shard set relay_id = gen_random_uuid(), claim_id = gen_random_uuid(), claim_version = claim_version + 2
			 where shard = (select shard from millrace.outbox_receipt_batch where $1 <> '' limit 1)`, lab.Unfenced},
		"an effect is gone": {`delete from lab.effect where $1 <> '' and event_id = 'order-0-v1'`, lab.OffsetPastEvent},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			b.write(0, 1, nil)
			b.relay()
			b.consume("")
			_, violations := b.judge()
			require.Empty(t, violations)
			testkit.Exec(t, b.db, c.sql, b.topic)
			_, violations = b.judge()
			require.Contains(t, kinds(violations), c.kind, "%v", violations)
		})
	}
}

func TestAnOperationIsCarriedOutOnce(t *testing.T) {
	b := newBench(t)
	b.write(0, 1, nil)
	tx, err := b.db.Begin()
	require.NoError(t, err)
	defer func() { require.NoError(t, tx.Rollback()) }()
	require.Error(t, b.journal.Change(t.Context(), tx, "do-"+id(0, 1)))
}

func TestATakeoverIsAFault(t *testing.T) {
	b := newBench(t)
	claim := "update millrace.outbox_shard set relay_id = gen_random_uuid(), claim_id = gen_random_uuid(), claim_version = claim_version + 1 where shard = 5"
	for range 2 {
		testkit.Exec(t, b.db, claim)
	}
	require.NoError(t, b.journal.Fault(t.Context(), b.db, lab.Fault{What: "kill"}))
	h, err := b.journal.History(t.Context(), b.db)
	require.NoError(t, err)
	require.Len(t, h.Settlements, 2)
	require.Len(t, h.Faults, 2)
	require.Equal(t, "takeover of shard 5", h.Faults[0].What)
	require.WithinDuration(t, time.Now(), h.Faults[1].From, time.Minute)
}

func TestBadSettingsAreNamed(t *testing.T) {
	_, err := recording.NewJournal(recording.JournalConfig{Schema: `x"; drop table y`})
	require.ErrorContains(t, err, "Schema")
	err = recording.GatherConfig{Schema: "No"}.Validate()
	for _, field := range []string{"Schema", "Kafka", "Topics"} {
		require.ErrorContains(t, err, field)
	}
}

func order(n int) lab.Aggregate { return lab.Aggregate{Type: "order", ID: fmt.Sprint(n)} }

func id(n, version int) string { return fmt.Sprintf("order-%d-v%d", n, version) }

func kinds(violations []lab.Violation) []lab.Kind {
	all := []lab.Kind{}
	for _, v := range violations {
		all = append(all, v.Kind)
	}
	return all
}
