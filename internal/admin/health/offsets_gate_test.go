//go:build gate

package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestConsumerWithoutAProcessIsWarnedOfUnlessItIsPaused(t *testing.T) {
	t.Parallel()
	p, group := newPatient(t), testkit.Group(t)
	p.role(health.ForRelay)
	testkit.Commit(t, group, p.topic, 0)
	require.NoError(t, p.services.Kafka.ProduceSync(t.Context(), &kgo.Record{Topic: p.topic}).FirstErr())
	p.execute("insert into millrace.retention_consumer (consumer, topic) values ($1, $2)", group, p.topic)
	check := p.examine()["consumer.members"]
	require.Equal(t, health.Warning, check.Status, check.Detail)
	require.Contains(t, check.Detail, group+" has 1 unread event in "+p.topic)

	p.execute("insert into millrace.inbox_pause (consumer, actor, reason) values ($1, 'test', 'test')", group)
	require.Equal(t, health.OK, p.examine()["consumer.members"].Status)
}

func TestADeadMemberIsNamed(t *testing.T) {
	t.Parallel()
	p, group := newPatient(t), testkit.Group(t)
	p.role(health.ForRelay)
	testkit.Commit(t, group, p.topic, 0)
	testkit.KillMember(t, group, p.topic, "killed", 5*time.Minute)
	p.execute("insert into millrace.retention_consumer (consumer, topic) values ($1, $2)", group, p.topic)
	p.execute("insert into millrace.inbox_process (consumer, topic, process, name, types, others) values ($1, $2, gen_random_uuid(), '', '{}', true)", group, p.topic)
	named := func(silence string) bool {
		p.execute("update millrace.inbox_process set seen_at = now() - $1::interval", silence)
		return strings.Contains(p.examine()["consumer.members"].Detail, "dead member")
	}
	require.False(t, named("-1 hour"))
	require.True(t, named("20 seconds"))
	require.Regexp(t, "SessionTimeout of 10 s.*7 s can then lose its partitions", p.examine()["consumer.members"].Detail)

	testkit.Client(t, kgo.WithContext(t.Context()), kgo.ConsumerGroup(group), kgo.ConsumeTopics(p.topic)) // its successor
	require.Eventually(t, func() bool { return named("-1 hour") }, time.Minute, 50*time.Millisecond)
}

func TestAwaitedEventsBehindTheCommitAreAWarning(t *testing.T) {
	t.Parallel()
	p, group := newPatient(t), testkit.Group(t)
	p.config.Timeout = time.Minute
	p.role(health.ForOperator)
	producer := testkit.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for _, id := range []string{"a", "b", "c"} {
		record := &kgo.Record{Topic: p.topic, Headers: []kgo.RecordHeader{{Key: "event_id", Value: []byte(id)}}}
		require.NoError(t, producer.ProduceSync(t.Context(), record).FirstErr())
	}
	p.execute("insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ($1, 'a', 'done', $2, '')", group, p.topic)
	testkit.Commit(t, group, p.topic, 1)
	check := p.examine()["consumer.offsets"]
	require.Equal(t, health.OK, check.Status, check.Detail)
	require.Contains(t, check.Detail, "not compared")

	testkit.Commit(t, group, p.topic, 3)
	check = p.examine()["consumer.offsets"]
	require.Equal(t, health.Warning, check.Status, check.Detail)
	require.Regexp(t, group+" has 2 awaited events.*reconcile run --json", check.Detail)
}
