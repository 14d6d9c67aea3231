//go:build gate

package pipeline_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// refused is a running pipeline with one event, on a broker of its own that refuses one kind of request.
type refused struct {
	log     *testkit.Log
	fault   *kfake.FaultHandle
	applied chan struct{}
}

func startRefused(t *testing.T, key kmsg.Key, reason *kerr.Error) refused {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "orders"))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	r := refused{&testkit.Log{}, cluster.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: reason, Count: -1}), make(chan struct{}, 1)}
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('e-1', 'orders')")
	p, err := pipeline.New(db, pipeline.Config{
		Brokers: cluster.ListenAddrs(), OnApplied: func(string, *message.Message) { r.applied <- struct{}{} },
	}, r.log)
	require.NoError(t, err)
	t.Cleanup(func() {
		r.fault.Remove()
		require.NoError(t, p.Close())
	})
	require.NoError(t, p.Handle("billing", "orders", nothing))
	started(t.Context(), t, p)
	return r
}

func TestTheFirstAlarmGivesKafkasReasonForALastingRefusal(t *testing.T) {
	t.Parallel()
	cases := []struct {
		key    kmsg.Key
		reason *kerr.Error
		alarm  string
	}{
		{kmsg.Produce, kerr.NotEnoughReplicas, "^The publisher does not answer"},
		{kmsg.Produce, kerr.KafkaStorageError, "^The publisher does not answer"},
		{kmsg.FindCoordinator, kerr.CoordinatorNotAvailable, "^Waiting to join"},
		{kmsg.OffsetCommit, kerr.OffsetMetadataTooLarge, "^Kafka refuses the group's commits"},
	}
	var running []refused // all at once, because each alarm takes 15 s
	for _, c := range cases {
		running = append(running, startRefused(t, c.key, c.reason))
	}
	for i, c := range cases {
		r := running[i]
		t.Run(c.reason.Message, func(t *testing.T) {
			defer r.fault.Remove()
			require.Eventually(t, func() bool { return len(r.log.Errors(c.alarm)) > 0 }, patience, 100*time.Millisecond, r.log)
			require.Contains(t, r.log.Errors(c.alarm)[0], c.reason.Message)
			require.Empty(t, r.log.Errors("reachable|killed"))
		})
	}
	for _, r := range running {
		testkit.Await(t, r.applied, patience, "the event is not handled after the refusal")
	}
}

func TestACoordinatorsElectionRaisesNoAlarm(t *testing.T) {
	t.Parallel()
	for key, reason := range map[kmsg.Key]*kerr.Error{kmsg.FindCoordinator: kerr.CoordinatorNotAvailable, kmsg.JoinGroup: kerr.CoordinatorLoadInProgress} {
		r := startRefused(t, key, reason)
		require.Eventually(t, func() bool { return r.fault.Hits() >= 3 }, patience, 10*time.Millisecond)
		r.fault.Remove()
		testkit.Await(t, r.applied, patience, "the event is not handled after the election")
		require.Empty(t, r.log.Errors("COORDINATOR|consumer group|Kafka"))
	}
}
