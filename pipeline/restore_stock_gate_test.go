//go:build gate

package pipeline_test

import (
	"database/sql"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestTheManualsStepsRestoreAConsumerWithoutStoredOffsets(t *testing.T) {
	b, db, dsn := newBooks(t, 2)
	b.workOnStock(db, 15)
	testkit.Exec(t, db, "update millrace.retention_control set succeeded_at = now(); delete from millrace.inbox where kafka_partition = 1 or kafka_offset < 3") // as retention does
	backedUp := testkit.Scan[string](t, db, "select now()::text")
	restored, _ := b.backUp(dsn)
	b.workOnStock(testkit.Open(t, "postgres", dsn), 20)
	b.workOnStock(restored, 5) // somebody has started it too early
	const effects = "select count(distinct n) || ' of ' || count(*) from effect"
	require.Equal(t, "20 of 20", testkit.Scan[string](t, restored, effects))

	page, err := os.ReadFile("../docs/production/restore.md")
	require.NoError(t, err)
	query := regexp.MustCompile("(?s)### Without stored offsets.*?```sql(.*?)```").FindStringSubmatch(string(page))[1]
	var reset kadm.Offsets
	for _, line := range testkit.Column[string](t, restored, strings.NewReplacer("billing", b.consumer, "2026-03-01 04:00Z", backedUp).Replace(query)) {
		o := kadm.Offset{LeaderEpoch: -1}
		_, err := fmt.Sscan(strings.ReplaceAll(line, ",", " "), &o.Topic, &o.Partition, &o.At)
		require.NoError(t, err)
		reset.Add(o)
	}
	b.await(func() bool { return kadm.NewClient(b.client).CommitAllOffsets(t.Context(), b.consumer, reset) == nil })
	b.workOnStock(restored, 2)
	require.Equal(testkit.Promise(t), "42 of 42", testkit.Scan[string](t, restored, effects))
}

// workOnStock is like work, with Dedup on watermill-kafka's subscriber.
func (b *books) workOnStock(db *sql.DB, n int) {
	t := b.t
	t.Helper()
	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial, config.Consumer.Offsets.AutoCommit.Interval = sarama.OffsetOldest, 100*time.Millisecond
	subscriber, err := wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: testkit.Kafka(t), Unmarshaler: wkafka.DefaultMarshaler{}, ConsumerGroup: b.consumer, OverwriteSaramaConfig: config,
	}, nil)
	require.NoError(t, err)
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NopLogger{})
	require.NoError(t, err)
	router.AddMiddleware(middleware.Dedup{DB: db}.Middleware)
	router.AddConsumerHandler(b.consumer, b.topic, subscriber, func(msg *message.Message) error {
		tx, _ := event.TxFromContext(msg.Context())
		_, err := tx.ExecContext(msg.Context(), "insert into effect values ($1)", string(msg.Payload))
		return err
	})
	b.send(n)
	ended := make(chan error, 1)
	go func() { ended <- router.Run(t.Context()) }()
	b.awaitCommitted()
	require.NoError(t, router.Close())
	require.NoError(t, <-ended)
	require.NoError(t, subscriber.Close())
}
