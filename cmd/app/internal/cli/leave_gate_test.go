//go:build gate

package cli_test

import (
	"context"
	"database/sql"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// TestLeavingLosesNoEvent follows docs/guides/leave.md, and runs its queries.
func TestLeavingLosesNoEvent(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/guides/leave.md")
	require.NoError(t, err)
	queries := regexp.MustCompile("(?s)```sql(.*?)```").FindAllStringSubmatch(string(page), -1)
	require.Len(t, queries, 2)
	functionsSQL, timersSQL := queries[0][1], queries[1][1]

	for _, broker := range []string{"kafka", "postgres"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			topic, consumer, config := "payments", testkit.Group(t), pipeline.Config{Broker: pipeline.Postgres}
			environment := []string{"MILLRACE_DATABASE_URL=" + dsn, "MILLRACE_BROKER=postgres"}
			if broker == "kafka" {
				topic, config = testkit.Topic(t, 3), pipeline.Config{Brokers: testkit.Kafka(t)}
				environment[1] = "MILLRACE_KAFKA_BROKERS=" + strings.Join(config.Brokers, ",")
			}
			testkit.Exec(t, db, `create table payment (n int); create table booking (id serial, n int);
				create function announce() returns trigger language plpgsql as $$
				begin perform millrace.publish('`+topic+`', 'paid', to_jsonb(new.n), 'account', 'ann'); return null; end $$;
				create trigger announce after insert on payment for each row execute function announce()`)
			book := func(msg *message.Message) error {
				_, err := db.ExecContext(msg.Context(), "insert into booking (n) values ($1::text::int)", string(msg.Payload))
				return err
			}
			p, err := pipeline.New(db, config, nil)
			require.NoError(t, err)
			require.NoError(t, p.Handle(consumer, topic, book))
			stop := testkit.Run(t, p)
			require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
				return handlers.Event[int]{Topic: topic, Type: "due"}.Schedule(ctx, p.Outbox(), "ann", time.Now().Add(time.Hour), 41)
			}))
			testkit.Exec(t, db, `select millrace.publish($1, 'due', '42', deliver_at => now() + '2 hours')`, topic)
			testkit.Exec(t, db, "insert into payment select generate_series(1, 20)")

			functions := testkit.Column[string](t, db, functionsSQL)
			require.Equal(t, []string{"announce()"}, functions)
			unsent := func() string { return says(t, environment, 0, "outbox stats --unsent --json") }
			drained := func() bool {
				return regexp.MustCompile(`(?s)"pending": 0,\s+"claimed": 0,.*"scheduled": 1,`).MatchString(unsent()) &&
					!regexp.MustCompile(`"lag": [1-9]`).MatchString(says(t, environment, 0, "lag --json --group "+consumer+" --topic "+topic)) &&
					strings.Contains(says(t, environment, 0, "dlq list --json"), `"count": 0`) &&
					strings.Contains(says(t, environment, 0, "dlq list --json --state waiting"), `"count": 0`)
			}
			awaitTrue(t, db, "select count(*) > 0 from booking") // the group exists
			require.Eventually(t, drained, time.Minute, 200*time.Millisecond)
			stop()
			require.True(t, drained())
			require.Equal(testkit.Promise(t), []string{"41", "42"},
				testkit.Column[string](t, db, "select convert_from(payload, 'UTF8') from ("+timersSQL+") later order by due_at"))
			testkit.Exec(t, db, "drop function "+functions[0]+" cascade")

			publisher, subscriber := plainWatermill(t, db, config.Brokers, consumer)
			router := message.NewDefaultRouter(nil)
			router.AddConsumerHandler(consumer, topic, subscriber, book)
			testkit.Run(t, router)
			for _, n := range testkit.Column[string](t, db, "insert into payment select generate_series(21, 40) returning n::text") {
				require.NoError(t, publisher.Publish(topic, message.NewMessage(watermill.NewUUID(), []byte(n))))
			}
			require.Regexp(t, `(?s)"pending": 0,.*"scheduled": 1,`, unsent())
			testkit.Exec(t, db, "drop schema millrace cascade")

			awaitTrue(t, db, "select count(distinct n) = 40 from booking")
			require.Equal(testkit.Promise(t), testkit.Column[int](t, db, "select n from payment order by n"), testkit.Column[int](t, db, "select n from booking order by id"))
		})
	}
}

// plainWatermill returns watermill-kafka with one key, or watermill-sql if there are no brokers.
func plainWatermill(t *testing.T, db *sql.DB, brokers []string, group string) (publisher message.Publisher, subscriber message.Subscriber) {
	var err error
	if brokers == nil {
		publisher, err = wsql.NewPublisher(db, wsql.PublisherConfig{SchemaAdapter: wsql.DefaultPostgreSQLSchema{}}, nil)
		require.NoError(t, err)
		subscriber, err = wsql.NewSubscriber(db, wsql.SubscriberConfig{
			ConsumerGroup: group, SchemaAdapter: wsql.DefaultPostgreSQLSchema{}, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{},
			InitializeSchema: true, PollInterval: 20 * time.Millisecond,
		}, nil)
		require.NoError(t, err)
		return publisher, subscriber
	}
	marshaler := wkafka.NewWithPartitioningMarshaler(func(string, *message.Message) (string, error) { return "ann", nil })
	publisher, err = wkafka.NewPublisher(wkafka.PublisherConfig{Brokers: brokers, Marshaler: marshaler}, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, publisher.Close()) })
	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	subscriber, err = wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: brokers, ConsumerGroup: group, Unmarshaler: marshaler, OverwriteSaramaConfig: config,
	}, nil)
	require.NoError(t, err)
	return publisher, subscriber
}
