//go:build gate

package pipeline_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestALostPartitionLosesNoEventOfACarelessHandler(t *testing.T) {
	t.Parallel()
	s := newCarelessService(t, "", carelessInBothModes()...)
	s.start()
	s.beginSlowCalls()
	for _, c := range s.consumers {
		removeMembers(t, c.name)
	}
	s.requireNoLoss()
}

func TestALostCursorLosesNoEventOfACarelessHandler(t *testing.T) {
	t.Parallel()
	s := newCarelessService(t, pipeline.Postgres, carelessInBothModes()...)
	s.start()
	s.beginSlowCalls()
	// Another process takes the cursors, as after a freeze, and then ends.
	testkit.Exec(t, s.db, "update millrace.inbox_cursor set owner = gen_random_uuid(), lease_until = now() + interval '1 second'")
	s.requireNoLoss()
}

func TestARebalanceLosesNoEventOfACarelessHandler(t *testing.T) {
	t.Parallel()
	s := newCarelessService(t, "", carelessInBothModes()...)
	const partitions = 2
	s.placed.Topic = testkit.Topic(t, partitions)
	client := testkit.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	produce := func(partition int32, n int) {
		record := &kgo.Record{Topic: s.placed.Topic, Partition: partition, Key: fmt.Append(nil, partition), Value: fmt.Append(nil, n)}
		require.NoError(t, client.ProduceSync(t.Context(), record).FirstErr())
	}
	stop := s.start()
	for partition, slow := range map[int32]int{0: slowEvent, 1: otherSlowEvent} {
		produce(partition, slow)
		s.awaitSlowCalls()
		produce(partition, slow+1)
	}
	s.start() // it gets one of the two partitions
	s.awaitInterruptions()
	stop()
	s.requireEffectBefore(slowEvent, slowEvent+1)
	s.requireEffectBefore(otherSlowEvent, otherSlowEvent+1)
}

// removeMembers empties a consumer group, as Kafka does when the members' sessions time out.
func removeMembers(t *testing.T, group string) {
	t.Helper()
	described, err := testkit.Admin(t).DescribeGroups(t.Context(), group)
	require.NoError(t, err)
	request := kmsg.NewPtrLeaveGroupRequest()
	request.Group = group
	for _, member := range described[group].Members {
		request.Members = append(request.Members, kmsg.LeaveGroupRequestMember{MemberID: member.MemberID})
	}
	response, err := request.RequestWith(t.Context(), testkit.Client(t))
	require.NoError(t, err)
	require.Zero(t, response.ErrorCode)
}
