package pipeline_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

func TestFlushWaitsUntilTheBrokerHasTheEventsOfAnyWriter(t *testing.T) {
	t.Parallel()
	owner, dsn := testkit.MigratedDatabase(t)
	topic := testkit.Topic(t, 1)
	testkit.Exec(t, owner, "insert into millrace.outbox (event_id, topic) select n::text, $1 from generate_series(1, 20) n", topic)
	p, err := pipeline.New(testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Relay)), pipeline.Config{Brokers: testkit.Kafka(t)}, nil)
	require.NoError(t, err)

	brief, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, p.Flush(brief), context.DeadlineExceeded, "no relay runs yet")

	testkit.Run(t, p)
	require.NoError(t, within(t, "Flush", func() error { return p.Flush(t.Context()) }))
	require.Len(t, testkit.ReadTopic(t, topic), 20)
}

func TestFlushWaitsForNoLaterOrDelayedEvent(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	testkit.Exec(t, s.db, "insert into millrace.outbox_pause (topic, reason, actor) values ('paused', 'a test', 'a test')")
	// Under writers that never stop, each count finds an unsent event that is younger than the call.
	testkit.Exec(t, s.db, "insert into millrace.outbox (event_id, topic, created_at) values ('later', 'paused', now() + interval '1 hour')")
	s.publish("orders", event.New("due", nil, event.DeliverAt(time.Now().Add(time.Hour))))
	testkit.Run(t, s)
	require.NoError(t, within(t, "Flush", func() error { return s.Flush(t.Context()) }))
}

func TestFlushReportsARefusedEventOnlyToThePipelineThatWroteItsTopic(t *testing.T) {
	t.Parallel()
	for name, publisher := range map[string]func(*sender) message.Publisher{
		"Publisher": func(s *sender) message.Publisher { return s.Publisher() },
		"Outbox":    func(s *sender) message.Publisher { return s.Outbox() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic := testkit.Topic(t, 1)
			testkit.AlterTopic(t, testkit.Kafka(t), topic, "max.message.bytes", "10000")
			job := newSender(t, pipeline.Config{})
			neighbour := newSenderOn(t, job.db, pipeline.Config{ConsumeOnly: true})
			neighbour.publish(testkit.Topic(t, 1), event.New("small", nil))
			large := make([]byte, 50_000)
			_, _ = rand.Read(large) // it never fails; compression would shrink other bytes
			require.NoError(t, job.JoinTx(t.Context(), func(ctx context.Context, tx *sql.Tx) error {
				return publisher(job).Publish(topic, event.InTx(ctx, event.New("large", large), tx))
			}))
			testkit.Run(t, job)
			require.ErrorContains(t, within(t, "Flush", func() error { return job.Flush(t.Context()) }), topic)
			require.NoError(t, within(t, "Flush", func() error { return neighbour.Flush(t.Context()) }))
		})
	}
}
