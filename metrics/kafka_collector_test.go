package metrics_test

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/metrics"
	"github.com/millrace-go/millrace/migrations"
)

// watch shows the consumers as a process with the privileges of a purpose sees them.
func (r *rig) watch(purpose migrations.Purpose) *shown {
	r.t.Helper()
	db := testkit.Open(r.t, "postgres", testkit.As(r.t, r.dsn, purpose))
	collector, err := metrics.NewKafkaCollector(db, metrics.KafkaConfig{Connection: kafka.Connection{Brokers: testkit.Kafka(r.t)}, Timeout: time.Minute})
	require.NoError(r.t, err)
	r.t.Cleanup(func() { require.NoError(r.t, collector.Close()) })
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(collector)
	return &shown{r.t, registry}
}

func TestConsumerIsWatchedWithoutItsProcessUntilItIsForgotten(t *testing.T) {
	t.Parallel()
	r, topic, other, group := newRig(t), testkit.Topic(t, 1), testkit.Topic(t, 1), testkit.Group(t)
	name := func(metric, topic string) string {
		return "group_" + metric + "{consumer=" + group + ",topic=" + topic + "}"
	}
	for _, read := range []string{topic, other} {
		testkit.Commit(t, group, read, 0)
		r.execute("insert into millrace.retention_consumer (consumer, topic) values ($1, $2), ('misnamed', $2)", group, read)
	}
	member := testkit.Client(t, kgo.ConsumerGroup(group), kgo.DisableAutoCommit())
	require.NoError(t, member.ProduceSync(t.Context(), &kgo.Record{Topic: topic}, &kgo.Record{Topic: topic}, &kgo.Record{Topic: topic}).FirstErr())
	testkit.Commit(t, group, topic, 1)
	var s *shown
	for _, purpose := range []migrations.Purpose{migrations.Retention, migrations.Reconcile, migrations.Operator, migrations.Relay} {
		s = r.watch(purpose)
		s.become(map[string]float64{
			"kafka_up": 1, "group_measured": 1, name("lag", topic): 2, name("members", topic): 0, name("committed_offsets", topic): 1, name("paused", topic): 0,
			name("missing", topic): 0, "group_missing{consumer=misnamed,topic=" + topic + "}": 1,
		})
	}
	require.Len(t, s.values(), 2+5*2+2, "a consumer without a group has no lag")

	member.AddConsumeTopics(topic)
	r.execute("insert into millrace.inbox_pause (consumer, actor, reason) values ($1, 'test', 'test')", group)
	s.become(map[string]float64{name("members", topic): 1, name("members", other): 0, name("paused", topic): 1})

	r.execute("update millrace.retention_consumer set forgotten_at = now() - interval '1 second' where topic = $1", other)
	require.NotContains(t, s.values(), name("lag", other))
	r.execute("insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ($1, 'returned', 'done', $2, '')", group, other)
	require.Contains(t, s.values(), name("lag", other))
}

func TestRelayReportsUpkeepThatOtherProcessesHaveDone(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	collector, err := metrics.NewOutboxCollector(testkit.Open(t, "postgres", testkit.As(t, r.dsn, migrations.Relay)), metrics.OutboxConfig{Timeout: time.Minute})
	require.NoError(t, err)
	s := &shown{t, prometheus.NewPedanticRegistry()}
	s.registry.MustRegister(collector)
	for name := range s.values() {
		require.NotContains(t, name, "upkeep", "nothing has run yet")
	}
	r.execute(`update millrace.retention_control set succeeded_at = to_timestamp(1000);
		insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced) values
		(gen_random_uuid(), 'done', '1:1:', '0/0', '', to_timestamp(2000), '{}', '{}', true),
		(gen_random_uuid(), 'done', '1:1:', '0/0', '', to_timestamp(3000), '{}', '{}', false),
		(gen_random_uuid(), 'failed', '1:1:', '0/0', '', to_timestamp(4000), '{}', null, null)`)
	s.become(map[string]float64{
		"upkeep_last_success_timestamp_seconds{role=retention}": 1000, "upkeep_last_success_timestamp_seconds{role=reconcile}": 3000, "upkeep_balanced": 0,
	})
}
