package carriers_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/switchover"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// Kafka never gets an event that has a receipt. If it lay beyond the ends that the switch has read, no consumer would get it.
func TestTheSwitchReadsTheLogsEndsAfterTheLastReceipt(t *testing.T) {
	t.Parallel()
	db, _, config := onPostgres(t)
	topic := testkit.Topic(t, 1)
	testkit.Exec(t, db, appendSQL, topic, 0, "a")
	// The switch counts the unread events of a forgotten consumer, but does not wait for them.
	testkit.Exec(t, db, "insert into millrace.inbox_cursor (consumer, topic, next) values ('gone', $1, 0)", topic)
	testkit.Exec(t, db, "update millrace.retention_consumer set forgotten_at = now()")

	relay := testkit.Begin(t, db)
	testkit.Exec(t, relay, appendSQL, topic, 1, "b")
	testkit.Exec(t, relay, "select from millrace.outbox_shard where shard = 0 for key share") // as a receipt does
	result := make(chan switchover.KafkaSwitched, 1)
	go func() {
		switched, err := switchover.SwitchToKafka(t.Context(), db, config, by)
		assert.NoError(t, err)
		result <- switched
	}()
	testkit.AwaitLocks(t, db, 1)
	require.NoError(t, relay.Commit())

	consumers := testkit.Receive(t, result).Consumers
	require.Len(t, consumers, 1)
	require.EqualValues(t, 2, consumers[0].Unread)
}
