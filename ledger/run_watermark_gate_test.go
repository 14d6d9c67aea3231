//go:build gate

package ledger_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/ledger"
)

func TestOperationsWithoutEventAfterTheWatermarkAreNotFound(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("o", 3, 1)
	s.settled()
	s.begun(s.config())
	s.exec(`insert into operation (aggregate_id, version) values ('later', 1)`)
	require.Empty(t, found(s.run(s.config())))
	id := value[string](s, `select id::text from operation where aggregate_id = 'later'`)
	require.Equal(t, []string{"no_intent orders/" + id}, found(s.run(s.config())))
	s.exec(`update operation set failure = 'declined' where aggregate_id = 'later'`)
	report := s.run(s.config())
	require.Empty(t, found(report), "what failed needs no event")
	require.EqualValues(t, 1, report.Categories[ledger.KnownFailure])
}

func TestWhatRetentionHasDeletedIsNotFound(t *testing.T) {
	t.Parallel()
	s := newShop(t, 2)
	s.changes("old", 10, 3)
	s.settled()
	proof := s.run(s.config())
	require.True(t, proof.Balanced)
	s.exec(`update millrace.ledger_control set cleaned_until = (select max(created_at) from millrace.outbox)`)
	for _, topic := range proof.Topics {
		s.exec(`insert into millrace.outbox_cleaned (topic, kafka_partition, judged_below) values ($1, $2, $3)`, topic.Topic, topic.Partition, topic.End)
	}
	s.exec(`delete from millrace.outbox where event_id not in ('old3-v1', 'old3-v3')`)
	s.exec(`delete from millrace.outbox_receipt_batch b
	         where not exists (select from millrace.outbox o where o.shard = b.shard and o.position = any(b.positions))`)
	s.exec(`update millrace.outbox_receipt_batch b
	           set positions = array[o.position], kafka_partitions = array[b.kafka_partitions[array_position(b.positions, o.position)]],
	               kafka_offsets = array[b.kafka_offsets[array_position(b.positions, o.position)]], attempts = '{1}'
	          from millrace.outbox o where o.event_id = 'old3-v1' and b.shard = o.shard and o.position = any(b.positions)`)
	s.exec(`delete from millrace.outbox where event_id = 'old3-v3'`)
	s.change("old3", 4)
	s.changes("new", 5, 2)
	s.settled()
	config := s.config()
	config.Margin = time.Microsecond
	report := s.run(config)
	require.Empty(t, found(report))
	require.NotNil(t, report.Since)
	require.EqualValues(t, 11, report.Operations, "what was proven is not counted again")
	require.Equal(t, report.Operations, report.Sum)
	s.exec(`delete from millrace.outbox where event_id = 'new1-v1'`)
	require.Len(t, found(s.run(config)), 1)
}
