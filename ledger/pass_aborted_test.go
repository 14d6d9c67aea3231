package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestARunSkipsAbortedRecordsAndReadsPastAnOpenTransaction(t *testing.T) {
	t.Parallel()
	s, brokers := newShop(t, 1), testkit.Kafka(t)
	s.exec(`insert into millrace.outbox (event_id, topic, payload) values ('aborted', $1, 'a')`, s.topic)
	s.exec(`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], array[0], array[0], array[1], 1 from millrace.outbox`)
	testkit.BeginKafka(t, brokers, s.record("aborted", "a"), s.record("stray", "a"))(kgo.TryAbort)
	testkit.BeginKafka(t, brokers, s.record("committed", "a"))(kgo.TryCommit)
	end := testkit.BeginKafka(t, brokers, s.record("open", "a"))
	s.change("behind", 1)
	s.relay()
	extra := "extra_in_topic " + s.topic + "/0/"
	require.Equal(t, []string{extra + "3", extra + "5", "missing_in_topic aborted"}, found(s.run(s.bare())))

	end(kgo.TryAbort)
	require.Equal(t, []string{extra + "3", "missing_in_topic aborted"}, found(s.run(s.bare())))
}
