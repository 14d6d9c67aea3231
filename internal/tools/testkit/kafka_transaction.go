package testkit

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// BeginKafka writes records to the one partition that they name, in a transaction of a producer of their own. The transaction stays open
// until you call end. Write nothing else to the partition during that call.
func BeginKafka(t testing.TB, addresses []string, records ...*kgo.Record) (end func(kgo.TransactionEndTry)) {
	t.Helper()
	producer := ClientOn(t, addresses, kgo.TransactionalID(uniqueName(t, "producer", 200)), kgo.TransactionTimeout(10*time.Minute),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(t, producer.BeginTransaction())
	require.NoError(t, producer.ProduceSync(t.Context(), records...).FirstErr())
	return func(how kgo.TransactionEndTry) {
		t.Helper()
		admin, last := kadm.NewClient(producer), records[len(records)-1]
		before, err := admin.ListEndOffsets(t.Context(), last.Topic)
		require.NoError(t, err)
		require.NoError(t, producer.EndTransaction(t.Context(), how))
		require.Eventually(t, func() bool { // Kafka writes the marker after it has answered
			now, err := admin.ListEndOffsets(t.Context(), last.Topic)
			return err == nil && now[last.Topic][last.Partition].Offset > before[last.Topic][last.Partition].Offset
		}, kafkaTimeout, 10*time.Millisecond)
	}
}
