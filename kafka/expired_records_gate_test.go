//go:build gate

package kafka_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// Every offset is either handled or reported, and none is both.
func TestRecordsDeletedUnderASlowConsumerAreReported(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", group()} {
		topic := newTopic(t, shared, 1, nil)
		const all = 100
		for i := range all {
			produceRaw(t, shared, &kgo.Record{Topic: topic, Key: fmt.Append(nil, i), Value: noise(5000)})
		}
		var lost losses
		s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name, MaxInFlight: 10, MaxInFlightBytes: 1 << 17, OnLost: lost.add})
		messages := subscribe(t, s, topic)
		first := testkit.Receive(t, messages)
		deleteBefore(t, topic, 90)
		seen := map[int64]bool{offset(first): true}
		first.Ack()
		for last := int64(-1); last < all-1; {
			msg := testkit.Receive(t, messages)
			last = max(last, offset(msg))
			require.False(t, seen[offset(msg)])
			seen[offset(msg)] = true
			msg.Ack()
		}
		require.Eventually(t, func() bool { // those in between, if there are any
			select {
			case msg := <-messages:
				seen[offset(msg)] = true
				msg.Ack()
			default:
			}
			of := stats(t, s)
			return len(of) > 0 && of[0].Lag == 0
		}, 30*time.Second, time.Millisecond)
		require.Len(t, lost.get(), 1, "group %q", name)
		require.LessOrEqual(t, lost.get()[0].To, int64(90))
		for n := lost.get()[0].From; n < lost.get()[0].To; n++ {
			require.False(t, seen[n])
			seen[n] = true
		}
		require.Len(t, seen, all)
	}
}

// A broker that has forgotten the producer can not tell that it has the batch already.
func TestForgottenProducerStartsOverInOrder(t *testing.T) {
	t.Parallel()
	require.Equal(testkit.Promise(t), numbers(0, 500), firsts(passingFaults(t, kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID,
		kerr.RequestTimedOut)))
}
