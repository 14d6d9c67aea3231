package kafka_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

func TestCommitNeverPassesAnUnhandledMessage(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	var sent []*message.Message
	for i := range 100 {
		sent = append(sent, event.New("test", fmt.Append(nil, i), event.PartitionKey(fmt.Sprint(i))))
	}
	publish(t, topic, sent...)
	config := kafka.SubscriberConfig{ConsumerGroup: name, CommitInterval: 100 * time.Millisecond, CloseTimeout: 300 * time.Millisecond}
	first := subscriber(t, shared, config)
	messages := subscribe(t, first, topic)
	var held *message.Message
	for range 100 {
		msg := testkit.Receive(t, messages)
		if offset(msg) == 40 {
			held = msg
			continue
		}
		msg.Ack()
	}
	testkit.EventuallyEqual(t, 40, func() int64 { return committedOffset(t, name, topic) }, 30*time.Second, 10*time.Millisecond)
	require.NoError(t, held.Context().Err())
	require.NoError(t, first.Close())
	require.Error(t, held.Context().Err(), "Close gave up on it")
	require.EqualValues(t, 40, committedOffset(t, name, topic))

	again := subscribe(t, subscriber(t, shared, config), topic)
	seen := map[int64]bool{}
	for len(seen) < 60 {
		msg := testkit.Receive(t, again)
		require.GreaterOrEqual(t, offset(msg), int64(40))
		seen[offset(msg)] = true
		msg.Ack()
	}
	testkit.EventuallyEqual(t, 100, func() int64 { return committedOffset(t, name, topic) }, 30*time.Second, 10*time.Millisecond)
}

// Members join and leave while messages flow, and every message is handled. A message is repeated only if an earlier
// message was still undelivered when its partition moved.
func TestRebalanceLosesNothing(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 6, nil), group()
	published := make(chan int)
	stop := make(chan struct{})
	go func() {
		p, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: shared}, nil)
		sent := 0
		for err == nil {
			select {
			case <-stop:
				_ = p.Close()
				published <- sent
				return
			default:
			}
			err = p.Publish(topic, event.New("test", nil, event.PartitionKey(fmt.Sprint(sent%60))))
			sent++
		}
		published <- -1
	}()

	var mu sync.Mutex
	seen := map[string]bool{}
	var members []map[int32]map[int64]bool // the offsets that each has handled, by partition
	var handlers sync.WaitGroup
	join := func() (*kafka.Subscriber, func() int) {
		s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name, CommitInterval: 100 * time.Millisecond})
		messages := subscribe(t, s, topic)
		own, count := map[int32]map[int64]bool{}, 0
		members = append(members, own)
		handlers.Go(func() {
			for msg := range messages {
				d, _ := event.DeliveryFromContext(msg.Context())
				mu.Lock()
				seen[msg.UUID] = true
				if own[d.Partition] == nil {
					own[d.Partition] = map[int64]bool{}
				}
				own[d.Partition][d.Offset] = true
				count++
				mu.Unlock()
				msg.Ack()
			}
		})
		return s, func() int {
			mu.Lock()
			defer mu.Unlock()
			return count
		}
	}
	works := func(handled func() int) {
		t.Helper()
		testkit.Eventually(t, func() bool { return handled() > 50 }, 30*time.Second, time.Millisecond)
	}
	a, handledByA := join()
	works(handledByA)
	b, handledByB := join()
	works(handledByB)
	require.NoError(t, a.Close())
	c, handledByC := join()
	works(handledByC)
	close(stop)
	sent := <-published
	require.Positive(t, sent)
	count := func() int {
		mu.Lock()
		defer mu.Unlock()
		return len(seen)
	}
	testkit.EventuallyEqual(t, sent, count, 30*time.Second, 10*time.Millisecond)
	require.NoError(t, b.Close())
	require.NoError(t, c.Close())
	handlers.Wait()
	for partition := range int32(6) {
		next := int64(0) // partitions go to members that joined later
		for i, own := range members {
			for ; own[partition][next]; next++ {
				for _, later := range members[i+1:] {
					require.False(t, later[partition][next], "offset %d of partition %d was handled without a gap, and came again", next, partition)
				}
			}
		}
	}
}

func TestLostPartitionIsNotCommitted(t *testing.T) {
	t.Parallel()
	cluster, connection := faulty(t)
	require.NoError(t, cluster.CreateTopic("t", 1, nil))
	produceRaw(t, connection, &kgo.Record{Topic: "t", Value: []byte("x")})
	messages := subscribe(t, subscriber(t, connection, kafka.SubscriberConfig{ConsumerGroup: "g", CommitInterval: 100 * time.Millisecond}), "t")
	first := testkit.Receive(t, messages)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Heartbeat}, TopLevel: true, Err: kerr.UnknownMemberID})
	testkit.Await(t, first.Context().Done(), 30*time.Second, "the handler is not told")
	first.Ack() // too late to count
	second := testkit.Receive(t, messages)
	require.Equal(t, first.UUID, second.UUID)
	testkit.Never(t, func() bool {
		offsets, err := admin(t, connection).FetchOffsets(t.Context(), "g")
		committed, _ := offsets.Lookup("t", 0)
		return err == nil && committed.At > 0
	}, 500*time.Millisecond, 50*time.Millisecond, "the late verdict was committed")
	second.Ack()
}

func TestCloseWaitsForMessagesInHand(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	publish(t, topic, keyed("k", 0, 2)...)
	s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name})
	messages := subscribe(t, s, topic)
	msg := testkit.Receive(t, messages)
	ended := make(chan error)
	go func() { ended <- s.Close() }()
	require.Eventually(t, func() bool {
		_, err := s.Subscribe(t.Context(), topic)
		return err != nil
	}, 30*time.Second, time.Millisecond)
	_, err := s.Subscribe(t.Context(), topic)
	require.ErrorIs(t, err, kafka.ErrClosed)
	require.ErrorIs(t, s.SubscribeInitialize(topic), kafka.ErrClosed)
	require.NoError(t, msg.Context().Err(), "its handler may finish")
	msg.Ack()
	require.NoError(t, <-ended)
	require.EqualValues(t, 1, committedOffset(t, name, topic))
	_, open := <-messages
	require.False(t, open)
}

func TestDoneContextEndsTheSubscription(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	publish(t, topic, keyed("k", 0, 2)...)
	ctx, cancel := context.WithCancel(t.Context())
	messages, err := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name}).Subscribe(ctx, topic)
	require.NoError(t, err)
	msg := testkit.Receive(t, messages)
	cancel()
	require.NoError(t, msg.Context().Err(), "its handler may finish: Watermill's router ends this context to close")
	msg.Ack()
	_, open := <-messages
	require.False(t, open)
	require.EqualValues(t, 1, committedOffset(t, name, topic))
}

func TestCloseUnderLoadEndsEverySubscription(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 6, nil)
	var sent []*message.Message
	for i := range 2000 {
		sent = append(sent, event.New("test", nil, event.PartitionKey(fmt.Sprint(i%100))))
	}
	publish(t, topic, sent...)
	for range 3 {
		s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: group(), MaxInFlight: 20, CloseTimeout: time.Second})
		var readers sync.WaitGroup
		var delivered atomic.Int64
		flowing := make(chan bool, 1)
		for range 3 {
			messages := subscribe(t, s, topic)
			for range 3 {
				readers.Go(func() {
					for msg := range messages {
						if delivered.Add(1) == 50 {
							flowing <- true
						}
						if offset(msg)%7 == 0 { // these return without end, so the load lasts
							msg.Nack()
						} else {
							msg.Ack()
						}
					}
				})
			}
		}
		testkit.Receive(t, flowing)
		var closers sync.WaitGroup
		for range 3 {
			closers.Go(func() { _ = s.Close() })
		}
		closers.Wait()
		readers.Wait()
	}
}
