package carriers_test

import (
	"database/sql"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/switchover"
	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
)

const (
	appendSQL  = "insert into millrace.outbox_log (topic, first, events, bytes, event_ids) values ($1, $2, 1, 1, array[$3::text])"
	awaitedSQL = "insert into millrace.retention_consumer (consumer, topic) values ($1, $2)"
	readingSQL = `insert into millrace.inbox_cursor (consumer, topic, next, owner, owner_name, lease_until)
		values ($1, $2, 0, gen_random_uuid(), 'replica', now() + interval '1 hour')`
)

var by = inbox.By{Actor: "operator", Reason: "test"}

// onPostgres returns a database whose broker is PostgreSQL, and the settings for its switch.
func onPostgres(t *testing.T) (db *sql.DB, dsn string, config switchover.KafkaSwitchConfig) {
	t.Helper()
	db, dsn = testkit.MigratedDatabase(t)
	require.NoError(t, eventlog.Require(t.Context(), db, "millrace", true))
	return db, dsn, switchover.KafkaSwitchConfig{Kafka: kafka.Connection{Brokers: testkit.Kafka(t)}}
}

func TestEachObstacleToKafkaIsNamed(t *testing.T) {
	t.Parallel()
	db, dsn, config := onPostgres(t)
	topic := testkit.Topic(t, 1)
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('a', $1)", topic+".unsent")
	testkit.Exec(t, db, appendSQL, topic, 0, "b")
	testkit.Exec(t, db, appendSQL, topic+".long-unused", 0, "deleted")
	testkit.Exec(t, db, "update millrace.outbox_log set at = at - interval '1 hour'")
	for _, consumer := range []string{"done", "paused", "slow"} {
		testkit.Exec(t, db, readingSQL, consumer, topic)
	}
	testkit.Exec(t, db, awaitedSQL, "stopped", topic)
	testkit.Exec(t, db, "update millrace.inbox_cursor set next = 1 where consumer = 'done'")
	testkit.Exec(t, db, "insert into millrace.inbox_pause (consumer, actor, reason) values ('paused', 'a', 'b'), ('done', 'a', 'b')")

	for _, config.DryRun = range []bool{true, false} {
		switched, err := switchover.SwitchToKafka(t.Context(), db, config, by)
		require.ErrorIs(t, err, switchover.ErrBrokerStays)
		require.Len(t, switched.Obstacles, 4)
		for n, want := range []string{`no topic .*\.unsent`, "consumer resume paused", "slow has 1 unread event .* 1h0m", "retention forget stopped"} {
			require.Regexp(t, want, switched.Obstacles[n])
		}
	}
	status, err := switchover.ReadBrokerStatus(t.Context(), testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Operator)), "")
	require.NoError(t, err)
	require.Equal(t, switchover.BrokerPostgres, status.Broker)
	require.Len(t, status.Consumers, 4)
}

func TestADryRunAdvisesAndChangesNothing(t *testing.T) {
	t.Parallel()
	db, _, config := onPostgres(t)
	topic := testkit.Topic(t, 1)
	testkit.Produce(t, &kgo.Record{Topic: topic})
	testkit.Exec(t, db, appendSQL, topic, 0, "a")
	testkit.Exec(t, db, readingSQL, "mail", topic)
	testkit.Exec(t, db, "insert into millrace.inbox_cursor (consumer, topic, next) values ('gone', $1, 0)", topic)
	testkit.Exec(t, db, "update millrace.retention_consumer set forgotten_at = now() where consumer = 'gone'")

	config.DryRun = true
	switched, err := switchover.SwitchToKafka(t.Context(), db, config, inbox.By{})
	require.NoError(t, err)
	require.True(t, switched.Changed)
	require.Len(t, switched.Remains, 4)
	for n, want := range []string{"consumer gone has 1 unread event", "has already in " + topic, "create " + topic + ".dlq", "deploy"} {
		require.Contains(t, switched.Remains[n], want)
	}
	require.Equal(t, switchover.BrokerPostgres, testkit.Scan[string](t, db, "select millrace.broker()"))
}

func TestALongTopicGetsADeadLetterTopicThatKafkaAccepts(t *testing.T) {
	t.Parallel()
	db, _, config := onPostgres(t)
	testkit.Exec(t, db, readingSQL, "mail", strings.Repeat("a", 249))

	config.DryRun = true
	switched, err := switchover.SwitchToKafka(t.Context(), db, config, inbox.By{})
	require.ErrorIs(t, err, switchover.ErrBrokerStays, "Kafka lacks the topic")
	require.Len(t, switched.DeadLetterTopics, 1)
	require.Regexp(t, `^a{200}\.[0-9a-f]{8}\.dlq$`, switched.DeadLetterTopics[0])
}

func TestOnlyOneSwitchToKafkaCounts(t *testing.T) {
	t.Parallel()
	db, _, config := onPostgres(t)
	changed := make(chan bool, 2)
	run := func() {
		switched, err := switchover.SwitchToKafka(t.Context(), db, config, by)
		assert.NoError(t, err)
		changed <- switched.Changed
	}
	holder := testkit.Begin(t, db)
	testkit.Exec(t, holder, "select from millrace.outbox_carrier for share")
	go run()
	go run()
	testkit.AwaitLocks(t, db, 2)
	require.NoError(t, holder.Commit())
	require.ElementsMatch(t, []bool{true, false}, []bool{<-changed, <-changed})
	run()
	require.False(t, <-changed)

	require.Equal(t, []string{"operator"}, testkit.Column[string](t, db, "select actor from millrace.audit where action = 'broker.switch'"))
	require.ErrorIs(t, eventlog.Require(t.Context(), db, "millrace", true), eventlog.ErrOtherBroker, "there is no way back")
}

func TestEventsOfTheLogWaitOnlyForItsConsumers(t *testing.T) {
	t.Parallel()
	db, _, config := onPostgres(t)
	topic := testkit.Topic(t, 1)
	testkit.Exec(t, db, readingSQL, "earlier", topic)
	_, err := switchover.SwitchToKafka(t.Context(), db, config, by)
	require.NoError(t, err)
	testkit.Exec(t, db, awaitedSQL, "later", topic)
	require.Equal(t, []string{"later"}, testkit.Column[string](t, db, "select consumer from millrace.inbox_consumer where waived_until is not null"))
}

func TestDebeziumIsRefusedOnPostgres(t *testing.T) {
	t.Parallel()
	db, _, config := onPostgres(t)
	_, err := switchover.Switch(t.Context(), db, switchover.SwitchConfig{To: replication.Debezium, Kafka: config.Kafka}, by)
	require.ErrorIs(t, err, switchover.ErrObstacles)
	require.ErrorContains(t, err, "millrace broker switch kafka")
}

func TestSwitchToKafkaNamesEveryBadField(t *testing.T) {
	t.Parallel()
	_, err := switchover.SwitchToKafka(t.Context(), nil, switchover.KafkaSwitchConfig{Schema: "A", Timeout: -1}, by)
	for _, field := range []string{"Schema", "Kafka: ", "Timeout", "database"} {
		require.ErrorContains(t, err, field)
	}
}

// The estimate grows with the log, and compiling takes a hundred times as long as running.
func TestTheLogsConsumersAreReadWithoutJIT(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	require.NoError(t, eventlog.Require(t.Context(), db, "millrace", true))
	testkit.Exec(t, db, readingSQL, "mail", "orders")
	// The planner calls an immutable function for each statement that reads the view.
	testkit.Exec(t, db, `create function uncompiled() returns boolean language plpgsql immutable as $$
		begin
		  if current_setting('jit')::boolean then raise 'a plan may be compiled'; end if;
		  return true;
		end $$;
		alter table millrace.outbox_log rename to logged;
		create view millrace.outbox_log as select * from millrace.logged where uncompiled()`)
	status, err := switchover.ReadBrokerStatus(t.Context(), db, "")
	require.NoError(t, err)
	require.Len(t, status.Consumers, 1)
}
