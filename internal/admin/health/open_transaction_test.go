package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAnOpenTransactionIsNamedInsteadOfTheHandler(t *testing.T) {
	t.Parallel()
	p, group, topic := newPatient(t), testkit.Group(t), testkit.Topic(t, 1)
	p.execute(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, updated_at) values ($1, 'a', 'done', $2, '', now() - interval '1 h')`,
		group, topic)
	testkit.Commit(t, group, topic, 0)
	testkit.Client(t, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
	says := func(text string) {
		t.Helper()
		require.Eventually(t, func() bool { return strings.Contains(p.examine()["consumer.waiting"].Detail, text) }, time.Minute, 100*time.Millisecond, text)
	}
	end := testkit.BeginKafka(t, testkit.Kafka(t), &kgo.Record{Topic: topic})
	says("open Kafka transaction in topic " + topic + ", partition 0, at offset 0")

	end(kgo.TryCommit)
	testkit.BeginKafka(t, testkit.Kafka(t), &kgo.Record{Topic: topic})
	says("handler may hang") // it does not read the committed record
}
