//go:build gate

package pipeline_test

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

// returning is a consumer whose group Kafka forgets between two runs.
type returning struct {
	t               *testing.T
	owner, db       *sql.DB
	admin           *kadm.Client
	consumer, topic string
	start           kafka.StartPosition
}

func newReturning(t *testing.T, start kafka.StartPosition) *returning {
	t.Helper()
	owner, dsn := testkit.MigratedDatabase(t)
	db, err := sql.Open("postgres", testkit.As(t, dsn, migrations.Consumer, migrations.Writer))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return &returning{t, owner, db, kadm.NewClient(testkit.Client(t, kgo.MetadataMinAge(10*time.Millisecond))), testkit.Group(t), testkit.Topic(t, 1), start}
}

func (r *returning) send(partition int32, values ...string) {
	r.t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(testkit.Kafka(r.t)...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(r.t, err)
	defer client.Close()
	for _, value := range values {
		record := &kgo.Record{Topic: r.topic, Partition: partition, Key: []byte("k"), Value: []byte(value)}
		require.NoError(r.t, client.ProduceSync(r.t.Context(), record).FirstErr())
	}
}

// run starts the consumer, sends one more record and expects what the consumer sees. It then deletes the group.
func (r *returning) run(last string, before ...string) {
	t := r.t
	t.Helper()
	seen := make(chan string, 20)
	p := newPipeline(t, r.db, pipeline.Config{
		ConsumeOnly: true, Subscriber: kafka.SubscriberConfig{Start: r.start},
		OnApplied:   func(_ string, msg *message.Message) { seen <- string(msg.Payload) },
		OnDuplicate: func(_ string, msg *message.Message) { seen <- "again " + string(msg.Payload) },
		OnLost:      func(_ string, lost kafka.Lost) { seen <- fmt.Sprint("lost ", lost.From, lost.To) },
	})
	require.NoError(t, p.Handle(r.consumer, r.topic, nothing))
	ended := started(t.Context(), t, p)
	require.Eventually(t, func() bool {
		stats, err := p.ConsumerStats()[r.consumer](t.Context())
		return err == nil && len(stats) > 0
	}, patience, 10*time.Millisecond)
	for _, expected := range before {
		require.Equal(t, expected, next(t, seen))
	}
	r.send(0, last)
	require.Equal(t, last, next(t, seen))
	require.NoError(t, p.Close())
	require.NoError(t, <-ended)
	require.Eventually(t, func() bool {
		_, err := r.admin.DeleteGroup(t.Context(), r.consumer)
		return err == nil
	}, patience, 10*time.Millisecond)
}

func TestConsumerThatKafkaForgotContinuesWhereItWas(t *testing.T) {
	t.Parallel()
	r := newReturning(t, kafka.StartNewest)
	r.send(0, "old")
	r.run("a")
	r.send(0, "b", "c")
	r.run("d", "b", "c")

	testkit.GrowTopic(t, testkit.Kafka(t), r.topic, 2)
	r.send(1, "in an added partition")
	r.run("e", "in an added partition")
}

func TestConsumerThatKafkaForgotIsToldWhatWasDeleted(t *testing.T) {
	t.Parallel()
	for _, start := range []kafka.StartPosition{kafka.StartNewest, kafka.StartOldest} {
		r := newReturning(t, start)
		r.run("a")
		r.send(0, "b", "c", "d")
		before := kadm.Offsets{}
		before.AddOffset(r.topic, 0, 3, -1)
		_, err := r.admin.DeleteRecords(t.Context(), before)
		require.NoError(t, err)
		r.run("e", "lost 1 3", "d")
	}
}

func TestStoredOffsetsSkipNothingOfARecreatedTopic(t *testing.T) {
	t.Parallel()
	r := newReturning(t, kafka.StartNewest)
	r.run("a")
	testkit.DeleteTopic(t, testkit.Kafka(t), r.topic)
	testkit.MakeTopic(t, testkit.Kafka(t), r.topic, 1)
	r.send(0, "b", "c")
	r.run("d", "b", "c")
}

func TestDeletedGroupStillReadsFromTheOldestRecord(t *testing.T) {
	t.Parallel()
	r := newReturning(t, kafka.StartOldest)
	r.run("a")
	r.run("b", "again a")
}

func TestConsumerWorksWithoutTheTableOfOffsets(t *testing.T) {
	t.Parallel()
	r := newReturning(t, kafka.StartNewest)
	testkit.Exec(t, r.owner, "drop table millrace.inbox_offset cascade")
	r.send(0, "old")
	r.run("a")
}
