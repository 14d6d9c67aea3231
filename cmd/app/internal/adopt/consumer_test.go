package adopt_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

// commitEnds makes a group look as if it had handled the whole topic.
func (s *shop) commitEnds(group string) {
	ctx := s.t.Context()
	ends, err := s.admin.ListEndOffsets(ctx, s.topic)
	require.NoError(s.t, err)
	require.NoError(s.t, ask.Kafka(testkit.Client(s.t)).CommitAllOffsets(ctx, group, ends.Offsets()))
}

func (s *shop) committed(group string) (sum int64) {
	offsets, err := s.admin.FetchOffsets(s.t.Context(), group)
	if err != nil {
		return -1 // the group does not exist yet
	}
	for _, o := range offsets[s.topic] {
		sum += max(o.At, 0)
	}
	return sum
}

func TestRollbackOfAConsumerRefusesToRepeatOrSkipEvents(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	old := testkit.Group(t)
	require.NoError(t, s.kafka.Publish(s.topic, entry("a")))
	s.commitEnds(old)
	s.run(0, s.ofConsumer("import", "--group", old, "--yes")...)
	require.EqualValues(t, 1, s.committed(s.group))

	require.NoError(t, s.kafka.Publish(s.topic, entry("b")))
	s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, payload_hash, headers, due_at)
		select consumer, 'b', 'parked', topic, kafka_partition, 1, '', '{}', now() from millrace.inbox where event_id = 'a'`)
	rollback := s.ofConsumer("rollback", "--group", old, "--yes")
	require.Regexp(t, "(?s)would repeat 1 events.*would skip 1 events", s.run(3, rollback...).text)
	s.exec("update millrace.inbox set state = 'done', due_at = null")
	s.commitEnds(s.group)
	s.run(0, rollback...)
	require.EqualValues(t, 2, s.committed(old))
	require.Equal(t, "b", s.value("string_agg(event_id, ' ') from millrace.inbox"))

	// A router with Dedup commits in the old group.
	require.NoError(t, s.kafka.Publish(s.topic, entry("c")))
	s.exec("update millrace.inbox set event_id = 'c', kafka_offset = 2")
	s.commitEnds(old)
	s.run(0, rollback...)
	require.EqualValues(t, 3, s.committed(old))
}
