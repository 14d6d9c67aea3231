package health_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestABrokerWithoutTopicIDsIsWarnedOf(t *testing.T) {
	for want, versions := range map[health.Status]*kversion.Versions{health.Warning: kversion.V2_7_0(), health.OK: kversion.V3_9_0()} {
		_, p := cluster(t, kfake.NumBrokers(1), kfake.MaxVersions(versions), kfake.SeedTopics(1, "orders"))
		check := p.examine()["broker.topic_ids"]
		require.Equal(t, want, check.Status, check.Detail)
	}
}

func TestAConsumerWhoseGroupCannotBeFoundIsNamed(t *testing.T) {
	t.Parallel()
	p, name := newPatient(t), testkit.Group(t)
	p.config.Timeout = time.Minute
	p.role(health.ForRelay)
	p.execute("insert into millrace.retention_consumer (consumer, topic) values ($1, $2), ('requeuer', $2), ($1, 'of-another-broker')", name, p.topic)
	testkit.Commit(t, "orders."+name, p.topic, 0)
	checks := p.examine()
	require.Equal(t, health.Warning, checks["consumer.members"].Status)
	require.Regexp(t, "^Consumer "+name+" has no Kafka group of its name.*"+name+" on "+p.topic+".*adopt import", checks["consumer.members"].Detail)
	require.Contains(t, checks["consumer.waiting"].Detail, "unknown")

	p.execute("insert into millrace.inbox_offset (consumer, topic, kafka_partition, topic_id, next_offset) values ($1, $2, 0, '', 0)", name, p.topic)
	require.Contains(t, p.examine()["consumer.members"].Detail, "Consumer "+name+" is not running", "its group has expired")

	testkit.Client(t, kgo.ConsumerGroup(name), kgo.ConsumeTopics(p.topic), kgo.DisableAutoCommit())
	require.Eventually(t, func() bool { return p.examine()["consumer.members"].Status == health.OK }, time.Minute, 50*time.Millisecond,
		"a member needs no commit")
}
