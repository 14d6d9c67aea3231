//go:build gate

package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
)

// compactedShop has three versions of the orders o0 and o1, and one of "alone". Its topic has only the third versions.
func compactedShop(t *testing.T) *shop {
	t.Helper()
	s := newShop(t, 1)
	testkit.AlterTopic(t, testkit.Kafka(t), s.topic, "cleanup.policy", "compact")
	s.changes("o", 2, 2)
	s.change("alone", 1)
	s.acknowledgeUnsent()
	s.more(2, 3, 3)
	s.relay()
	s.aged(20)
	return s
}

// acknowledgeUnsent gives all events a receipt, but no record.
func (s *shop) acknowledgeUnsent() {
	s.t.Helper()
	s.exec(`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{0}', '{0}', '{1}', 1 from millrace.outbox order by position`)
}

func (s *shop) keptEvents() string {
	s.t.Helper()
	s.deleted()
	return value[string](s, `select string_agg(event_id, ' ' order by event_id) from millrace.outbox`)
}

func TestACompactedEventIsNotAwaitedOnceALaterOneOfItsKeyIsFinished(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"model", "other/model"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := compactedShop(t)
			reader, config := s, s.with()
			if name != "model" {
				reader = s.service()
				config = s.with(reader.as("other"))
			}
			s.takes("live", s)
			reader.takes("model", s)
			reader.exec(`delete from millrace.inbox where consumer = 'model' and event_id not like '%v3';
				update millrace.inbox set state = 'dead', headers = '{}' where consumer = 'model' and event_id = 'o1-v3'`)
			report := s.run(config)
			require.Empty(t, found(report))
			require.Equal(t, map[string]int64{reconciliation.StateDone: 1, reconciliation.StateCompacted: 2, reconciliation.StateDead: 1, reconciliation.StateAwaiting: 3}, statesByConsumer(report)[name])
			require.EqualValues(t, 2, report.States[reconciliation.StateCompacted])
			require.EqualValues(t, 3, report.Categories[ledger.Consumed])

			reader.exec(`update millrace.inbox set state = 'done', headers = null where state = 'dead'`)
			require.Equal(testkit.Promise(t), "alone-v1 o1-v1 o1-v2 o1-v3", s.keptEvents(), "the later event stays until a run has seen it finished")
			s.run(config)
			require.Equal(testkit.Promise(t), "alone-v1", s.keptEvents())
		})
	}
}

func TestACompactedEventWaitsForAConsumerThatTheRunDidNotKnow(t *testing.T) {
	t.Parallel()
	s := compactedShop(t)
	s.takes("live", s)
	s.run(s.with())
	s.takes("late", s)
	s.exec(`delete from millrace.inbox where consumer = 'late' and event_id = 'alone-v1'`)
	require.Equal(testkit.Promise(t), "alone-v1", s.keptEvents())
}

func TestALaterEventExcusesNothingInATopicThatIsNotCompacted(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("o", 1, 2)
	s.settled()
	s.exec(`delete from millrace.inbox where event_id = 'o0-v1'`)
	s.expire()
	s.aged(20)
	require.Zero(t, s.run(s.bare()).States[reconciliation.StateCompacted])
	require.Equal(testkit.Promise(t), "o0-v1", s.keptEvents())
}
