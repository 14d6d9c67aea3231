//go:build gate

package adopt_test

import (
	"context"
	"strings"
	"testing"
	"time"

	sql3 "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	sql4 "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestPlainTablesStayWhileASubscriberReadsThem(t *testing.T) {
	t.Parallel()
	s := plainShopOnItsOwnServer(t)
	s.subscribed("stopped", "stopped1")
	var stops []func()
	neighbours := []struct{ topic, kind string }{
		{"v3", offsetV3}, {"v4", offsetV4}, {"empty", offsetV4}, {"queue", queue}, {"busy", offsetV4}, {"busy_queue", queue},
	}
	for _, n := range neighbours {
		s.kind = n.kind
		require.NoError(t, s.subscriber().(message.SubscribeInitializer).SubscribeInitialize(n.topic))
		if n.topic != "empty" {
			s.send(n.topic, n.topic+"1")
		}
	}
	s.exec("vacuum analyze watermill_empty") // its polls then end before they lock the offsets row
	s.kind = offsetV4
	s.subscribed("groupless", "groupless1")
	s.exec("delete from watermill_offsets_groupless")
	// Like watermill-sql v2 before its first batch, this reader has no offsets row, and locks nothing.
	stops = append(stops, s.repeat("select from watermill_groupless, (select max(offset_acked) from watermill_offsets_groupless) o"))
	for _, n := range neighbours {
		stops = append(stops, s.subscribe(n.topic, n.kind))
	}
	importing := plainTables("import", "--only", "stopped,v3,v4,empty,groupless,queue,busy,busy_queue", "--yes", "--include", "empty,groupless,queue,busy_queue")

	refused := s.run(3, importing...)
	require.Empty(t, s.adoptedTables())
	require.Len(t, refused.Problems, len(neighbours)+1)
	require.Contains(t, refused.text, "still reads table public.watermill_groupless,")
	for _, n := range neighbours {
		require.Contains(t, refused.text, "still reads table public.watermill_"+n.topic+",")
	}
	require.Contains(t, s.run(0, plainTables("plan", "--only", "v3")...).text, "still reads table public.watermill_v3,")

	for _, stop := range stops {
		stop() // the connections stay open, so PostgreSQL reports their last scans late
	}
	s.run(0, importing...)
	require.Len(t, strings.Fields(s.adoptedTables()), len(neighbours)+2)
}

func TestPlainTablesMoveBesideWritersAndADashboard(t *testing.T) {
	t.Parallel()
	s := plainShopOnItsOwnServer(t)
	s.subscribed("orders", "order1")
	stop := s.subscribe("orders", offsetV4)
	s.await("offset_acked = 1 and xmax::text not in ('0', xmin::text) from watermill_offsets_orders") // it has polled again
	stop()
	s.kind = queue
	s.send("jobs", "job1")
	s.repeat("select count(*) from watermill_orders, watermill_offsets_orders")
	s.repeat("insert into watermill_orders (uuid, payload, metadata, transaction_id) values (gen_random_uuid(), '{}', '{}', pg_current_xact_id())")
	s.repeat("insert into watermill_jobs (uuid, payload, metadata) values (gen_random_uuid(), '{}', '{}')")

	s.run(0, plainTables("import", "--only", "jobs,orders", "--yes", "--include", "jobs")...)
	require.Equal(t, "watermill_jobs watermill_orders", s.adoptedTables())

	s.subscribe("jobs", queueDelete) // an old instance has returned
	require.Zero(t, s.run(0, plainTables("import", "--only", "jobs,orders", "--yes")...).Changed)
}

func TestOnlyLimitsEachStepToATeamsTopics(t *testing.T) {
	t.Parallel()
	s := plainShop(t)
	for _, topic := range []string{"orders", "renamed", "audit"} {
		s.subscribed(topic, topic+"1")
	}
	s.subscribed("mails")
	s.run(2, "adopt", "plan", "--only", "orders")
	s.run(2, plainTables("import", "--yes", "--only", "")...)
	s.run(2, plainTables("import", "--yes", "--only", "orders", "--include", "mails")...)
	s.run(5, plainTables("import", "--yes", "--only", "orders,misspelt")...)
	plan := s.run(3, plainTables("plan", "--only", "orders,mails")...)
	require.Contains(t, plan.text, "import --plain-tables --only orders,mails --broker postgres --yes")
	require.Contains(t, plan.text, "use --plain-tables --only orders,mails --include mails.")

	s.run(0, "adopt", "import", "--broker", "postgres", "--table", "watermill_renamed", "--plain-topic", "bills", "--yes")
	require.Contains(t, s.run(0, plainTables("import", "--yes", "--only", "orders,bills")...).text, "watermill_audit is skipped: --only")
	require.Equal(t, "watermill_orders watermill_renamed", s.adoptedTables())
	verified := s.run(3, plainTables("verify", "--only", "orders,bills")...)
	require.Len(t, verified.Problems, 1)
	require.Contains(t, verified.Problems[0], "No relay")

	s.run(5, plainTables("rollback", "--yes", "--only", "bills,audit")...)
	s.run(0, plainTables("rollback", "--yes", "--only", "bills")...)
	require.Equal(t, "watermill_orders", s.adoptedTables())
	require.Equal(testkit.Promise(t), []string{"orders1", "renamed1", "audit1"}, []string{s.outbox(), s.rowsOf("renamed"), s.rowsOf("audit")})
}

// plainShopOnItsOwnServer is for running subscribers, which an open transaction of any other test would stop.
func plainShopOnItsOwnServer(t *testing.T) *shop {
	t.Helper()
	s := &shop{t: t, kind: offsetV4, config: t.TempDir() + "/c.yaml", dsn: testkit.StartPostgres(t, "fsync=off").DSN()}
	s.db = testkit.Open(t, "pgx", s.dsn)
	s.db.SetMaxIdleConns(20)
	s.partitioner("sarama")
	require.NoError(t, migrations.Up(t.Context(), s.db, migrations.Config{Shards: 1}))
	return s
}

// subscribe starts a subscriber with Watermill's poll interval, and waits for its first message if the table has one.
// If the topic begins with "busy", the handler never returns.
func (s *shop) subscribe(topic, kind string) (stop func()) {
	s.t.Helper()
	s.kind = kind
	schema, offsets := s.adapters()
	config := sql4.SubscriberConfig{SchemaAdapter: schema, OffsetsAdapter: offsets, AckDeadline: new(time.Duration)}
	if kind == offsetV4 {
		config.ConsumerGroup = "billing"
	}
	var subscriber message.Subscriber
	var err error
	if kind == offsetV3 {
		subscriber, err = sql3.NewSubscriber(s.db, sql3.SubscriberConfig{
			SchemaAdapter: sql3.DefaultPostgreSQLSchema{}, OffsetsAdapter: sql3.DefaultPostgreSQLOffsetsAdapter{},
		}, nil)
	} else {
		subscriber, err = sql4.NewSubscriber(sql4.BeginnerFromStdSQL(s.db), config, nil)
	}
	require.NoError(s.t, err)
	hasMessage := s.value("exists (select from watermill_"+topic+")") == "true"
	messages, err := subscriber.Subscribe(s.t.Context(), topic)
	require.NoError(s.t, err)
	if hasMessage {
		first := testkit.Await(s.t, messages, patience, "no message of "+topic)
		if !strings.HasPrefix(topic, "busy") {
			first.Ack()
		}
	}
	return s.start(func(ctx context.Context) error {
		<-ctx.Done()
		return subscriber.Close()
	})
}

// repeat runs a statement several times a second.
func (s *shop) repeat(statement string) (stop func()) {
	return s.start(func(ctx context.Context) error {
		for {
			if _, err := s.db.Exec(statement); err != nil {
				return err
			}
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(10 * tick):
			}
		}
	})
}
