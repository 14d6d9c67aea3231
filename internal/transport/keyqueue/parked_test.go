package keyqueue_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/keyqueue"
)

// onePartition is a topic whose new and parked events run one at a time.
type onePartition struct {
	permit    *transport.TopicPermit
	workers   *keyqueue.Workers
	partition *keyqueue.Partition
	output    chan *message.Message
}

func withOnePartition(t *testing.T, test func(*testing.T, onePartition)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		o := onePartition{permit: transport.NewTopicPermit(), output: make(chan *message.Message)}
		o.permit.Enter()
		o.workers = keyqueue.NewWorkers(keyqueue.Config{
			Output: o.output, TopicPermit: o.permit, Logger: watermill.NopLogger{}, Parallelism: 2, WholePartitions: true, MaxInFlight: 10, MaxInFlightBytes: 5000,
		})
		defer o.workers.Start()()
		o.partition = o.workers.NewPartition(t.Context(), 0, emptyMessages{})
		defer o.partition.Drop()
		test(t, o)
	})
}

func TestAParkedEventWaitsExactlyUntilTheBacklogIsHandled(t *testing.T) {
	withOnePartition(t, func(t *testing.T, o onePartition) {
		o.partition.Add(slices.Values([]keyqueue.Record{{Content: 0}, {Offset: 1, Content: 1}}))
		begun := make(chan func(), 1)
		go func() { begun <- o.permit.Take(t.Context(), true) }()
		for range 2 {
			synctest.Wait()
			require.Empty(t, begun)
			(<-o.output).Ack()
		}
		synctest.Wait()
		require.Len(t, begun, 1)
	})
}

func TestAPartitionIsReleasedOnlyAfterTheHandlerOfAParkedEventOrTheTimeout(t *testing.T) {
	for _, handling := range []time.Duration{time.Second, time.Hour} {
		withOnePartition(t, func(t *testing.T, o onePartition) {
			began := time.Now()
			defer time.AfterFunc(handling, o.permit.Take(t.Context(), true)).Stop()
			o.permit.Leave()
			o.workers.Release(time.Minute, o.partition)
			require.Equal(t, min(handling, time.Minute), time.Since(began))
		})
	}
}
