package adopt_test

import (
	"testing"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAnImportMarksOnlyCommittedRecords(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	begin := func(id string) func(kgo.TransactionEndTry) {
		return testkit.BeginKafka(t, s.brokers, &kgo.Record{Topic: s.topic, Headers: []kgo.RecordHeader{{Key: wkafka.UUIDHeaderKey, Value: []byte(id)}}})
	}
	const marked = "string_agg(event_id, ' ' order by event_id) from millrace.inbox where event_id in ('aborted', 'committed', 'open')"
	begin("aborted")(kgo.TryAbort)
	begin("committed")(kgo.TryCommit)
	s.commitEnds(s.group)
	end := begin("open")
	s.run(0, s.ofConsumer("import", "--yes")...)
	s.run(0, s.ofConsumer("verify")...)
	require.Equal(t, "committed", s.value(marked))
	require.Regexp(t, `(?s)"stable_offset": 4.*cannot read 1 of its records yet: .*open Kafka transaction`, s.run(0, "lag", "--topic", s.topic).text)

	// The old consumer reads uncommitted records.
	s.commitEnds(s.group)
	require.Contains(t, s.run(3, s.ofConsumer("import", "--yes")...).text, "open Kafka transaction")
	require.Contains(t, s.run(3, s.ofConsumer("verify")...).text, "open Kafka transaction")
	end(kgo.TryCommit)
	s.run(0, s.ofConsumer("import", "--yes")...)
	require.Equal(t, "committed open", s.value(marked))
}
