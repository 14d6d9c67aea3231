//go:build gate

package kafka_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// The group has 2 members, then 5, then 1. Each partition ends up with one owner, and each key's messages are handled in order. Without
// parallelism, each message is handled once. With parallelism, a partition can move while an earlier message of another key is refused
// or undelivered. The handled messages behind that message are then repeated, also in order.
func TestKeysStayInOrderWhileMembersComeAndGo(t *testing.T) {
	t.Run("one at a time", func(t *testing.T) { keysStayInOrder(t, 1, false) })
	t.Run("side by side, refused at times", func(t *testing.T) { keysStayInOrder(t, 16, true) })
}

func keysStayInOrder(t *testing.T, parallelism int, refuse bool) {
	const partitions, keys = 64, 200
	topic, name := newTopic(t, shared, partitions, nil), group()
	var mu sync.Mutex
	next, failed := map[string]int{}, map[string]bool{}
	handledBy := map[int]int{} // member -> messages since the last change
	var wrong []string
	var handlers sync.WaitGroup
	var members []*kafka.Subscriber
	join := func() {
		s := subscriber(t, shared, kafka.SubscriberConfig{
			ConsumerGroup: name, Parallelism: parallelism, CommitInterval: 100 * time.Millisecond, NackResendDelay: 5 * time.Millisecond,
		})
		member := len(members)
		members = append(members, s)
		messages := subscribe(t, s, topic)
		for range 4 {
			handlers.Go(func() {
				for msg := range messages {
					key, _ := event.Key(msg)
					var number int
					_, err := fmt.Sscan(string(msg.Payload), &number)
					mu.Lock()
					id := key + "/" + string(msg.Payload)
					if refuse && err == nil && number%10 == 3 && !failed[id] {
						failed[id] = true
						mu.Unlock()
						msg.Nack()
						continue
					}
					if again := refuse && number < next[key]; err != nil || number != next[key] && !again {
						wrong = append(wrong, fmt.Sprintf("%s after %d", id, next[key]))
					}
					next[key] = number + 1
					handledBy[member]++
					mu.Unlock()
					msg.Ack()
				}
			})
		}
	}
	sent, stop := make(chan map[string]int), make(chan struct{})
	go func() {
		count := map[string]int{}
		defer func() { sent <- count }()
		p, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: shared}, nil)
		if err != nil {
			return
		}
		defer p.Close()
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			key := fmt.Sprint(i % keys)
			if p.Publish(topic, event.New("test", fmt.Append(nil, count[key]), event.PartitionKey(key))) != nil {
				return
			}
			count[key]++
		}
	}()
	// settled waits until the members share the partitions and each has handled some of its own.
	settled := func(from, to int) {
		t.Helper()
		testkit.Eventually(t, func() bool {
			owners, all := map[int32]int{}, 0
			for _, s := range members[from:to] {
				owned, err := s.Stats(t.Context())
				if err != nil || len(owned) == 0 {
					return false
				}
				for _, p := range owned {
					owners[p.Partition]++
					all++
				}
			}
			return len(owners) == partitions && all == partitions
		}, 60*time.Second, 50*time.Millisecond, "members %d to %d do not share the partitions", from, to)
		mu.Lock()
		clear(handledBy)
		mu.Unlock()
		testkit.Eventually(t, func() bool {
			mu.Lock()
			defer mu.Unlock()
			for member := from; member < to; member++ {
				if handledBy[member] < 20 {
					return false
				}
			}
			return true
		}, 60*time.Second, 10*time.Millisecond, "a member handles nothing")
	}
	join()
	join()
	settled(0, 2)
	join()
	join()
	join()
	settled(0, 5)
	for _, s := range members[:4] {
		require.NoError(t, s.Close())
	}
	settled(4, 5)
	close(stop)
	expected := <-sent
	require.Len(t, expected, keys)
	testkit.EventuallyEqual(t, fmt.Sprint(expected), func() string {
		mu.Lock()
		defer mu.Unlock()
		return fmt.Sprint(next)
	}, 30*time.Second, 10*time.Millisecond)
	require.NoError(t, members[4].Close())
	handlers.Wait()
	require.Empty(testkit.Promise(t), wrong)
}

// While Close waits for handlers, a rebalance also waits for them. No other member gets their messages meanwhile.
func TestRebalanceDuringCloseWaitsForMessagesInHand(t *testing.T) {
	topic, name := newTopic(t, shared, 2, nil), group()
	for partition := range int32(2) {
		produceRaw(t, shared, &kgo.Record{Topic: topic, Partition: partition, Value: []byte("x")})
	}
	leaving := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name, CloseTimeout: 20 * time.Second})
	messages := subscribe(t, leaving, topic)
	first, second := testkit.Receive(t, messages), testkit.Receive(t, messages)
	ended := make(chan error)
	go func() { ended <- leaving.Close() }()
	require.Eventually(t, func() bool {
		_, err := leaving.Subscribe(t.Context(), topic)
		return err != nil
	}, 30*time.Second, time.Millisecond)
	heir := subscribe(t, subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name}), topic)
	select {
	case <-heir:
		require.FailNow(t, "taken over while in hand")
	case <-time.After(2 * time.Second):
	}
	require.NoError(t, first.Context().Err())
	require.NoError(t, second.Context().Err())
	first.Ack()
	second.Ack()
	require.NoError(t, <-ended)
	for partition := range int32(2) {
		produceRaw(t, shared, &kgo.Record{Topic: topic, Partition: partition, Value: []byte("next")})
	}
	require.Equal(t, []string{"next", "next"}, bodies(t, heir, 2))
}

func TestHandOverWaitsForMessagesInHand(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 2, nil), group()
	for partition := range int32(2) {
		produceRaw(t, shared, &kgo.Record{Topic: topic, Partition: partition, Value: []byte{byte(partition)}})
	}
	first := subscribe(t, subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name}), topic)
	held := []*message.Message{testkit.Receive(t, first), testkit.Receive(t, first)}
	second := subscribe(t, subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name}), topic)
	select {
	case <-second:
		require.FailNow(t, "taken over while in hand")
	case <-time.After(time.Second):
	}
	for _, msg := range held {
		require.NoError(t, msg.Context().Err())
		msg.Ack()
	}
	// One partition moves. The second member handles its next record, and its first record is not repeated.
	for partition := range int32(2) {
		produceRaw(t, shared, &kgo.Record{Topic: topic, Partition: partition, Value: []byte("next")})
	}
	for range 2 {
		select {
		case msg := <-first:
			require.Equal(t, "next", string(msg.Payload))
			msg.Ack()
			first = nil
		case msg := <-second:
			require.Equal(t, "next", string(msg.Payload))
			msg.Ack()
			second = nil
		case <-time.After(30 * time.Second):
			require.FailNow(t, "no message")
		}
	}
}

func TestCloseWaitsNoLongerWhileAPartitionIsHandedOver(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 2, nil), group()
	for partition := range int32(2) {
		produceRaw(t, shared, &kgo.Record{Topic: topic, Partition: partition, Value: []byte("x")})
	}
	s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name, CloseTimeout: time.Second, HandOverTimeout: 50 * time.Second})
	messages := subscribe(t, s, topic)
	testkit.Receive(t, messages) // and never acknowledged
	testkit.Receive(t, messages)
	subscribe(t, subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name}), topic)
	require.Eventually(t, func() bool { return len(stats(t, s)) == 1 }, 40*time.Second, 10*time.Millisecond)
	began := time.Now()
	require.NoError(t, s.Close())
	require.Less(t, time.Since(began), 30*time.Second)
}

// Another member delays a rebalance for as long as it can. A closing member neither waits for the rebalance nor delays it.
func TestCloseWaitsForNoRebalanceOfOthers(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	joinForGood(t, name)
	groups := admin(t, shared)
	members := func() int {
		described, err := groups.DescribeGroups(t.Context(), name)
		require.NoError(t, err)
		return len(described[name].Members)
	}
	require.Equal(t, 1, members())
	s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name, SessionTimeout: 30 * time.Second})
	subscribe(t, s, topic)
	testkit.Eventually(t, func() bool { return members() == 2 }, 30*time.Second, 10*time.Millisecond)
	began := time.Now()
	require.NoError(t, s.Close())
	require.Less(t, time.Since(began), 20*time.Second, "the other may take a minute")
	require.Equal(t, 1, members(), "it has left, and was not only lost")
}

// joinRequest builds the join request of a member that reads nothing.
func joinRequest(group string) (*kmsg.JoinGroupRequest, string) {
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType = group, "consumer"
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 60_000, 60_000
	metadata := kmsg.NewConsumerMemberMetadata()
	protocol := kmsg.NewJoinGroupRequestProtocol()
	protocol.Name, protocol.Metadata = kgo.CooperativeStickyBalancer().ProtocolName(), metadata.AppendTo(nil)
	join.Protocols = append(join.Protocols, protocol)
	return join, protocol.Name
}

// joining asks to join, which sets off a rebalance, until the returned function is called.
func joining(t *testing.T, group string) (stop func()) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(shared.Brokers...))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		join, _ := joinRequest(group)
		if joined, err := join.RequestWith(ctx, client); err == nil { // asked to join again under the id it was given
			join.MemberID = joined.MemberID
			_, _ = join.RequestWith(ctx, client) // whatever comes of it: the group waits for others meanwhile
		}
	}()
	return func() {
		cancel()
		<-ended
		client.Close()
	}
}

// joinForGood makes a member that never joins again, though the group asks it to.
func joinForGood(t *testing.T, group string) {
	t.Helper()
	client := testkit.ClientOn(t, shared.Brokers)
	join, protocol := joinRequest(group)
	joined, err := join.RequestWith(t.Context(), client)
	require.NoError(t, err)
	if joined.ErrorCode != 0 { // asked to join again under the id it was given
		join.MemberID = joined.MemberID
		joined, err = join.RequestWith(t.Context(), client)
		require.NoError(t, err)
	}
	require.Zero(t, joined.ErrorCode)
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation = group, joined.MemberID, joined.Generation
	sync.ProtocolType, sync.Protocol = &join.ProtocolType, &protocol
	assignment := kmsg.NewConsumerMemberAssignment()
	given := kmsg.NewSyncGroupRequestGroupAssignment()
	given.MemberID, given.MemberAssignment = joined.MemberID, assignment.AppendTo(nil)
	sync.GroupAssignment = append(sync.GroupAssignment, given)
	synced, err := sync.RequestWith(t.Context(), client)
	require.NoError(t, err)
	require.Zero(t, synced.ErrorCode)
}

// A member that closes during a slow rebalance still commits its handled messages. The next owner does not get them again.
func TestCloseCommitsWhileOthersHoldUpARebalance(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	logger := &testkit.Log{Verbose: true}
	s, err := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: shared, ConsumerGroup: name, SessionTimeout: 30 * time.Second}, logger)
	require.NoError(t, err)
	messages := subscribe(t, closed(t, s, err), topic)
	produceRaw(t, shared, &kgo.Record{Topic: topic, Value: []byte("x")})
	msg := testkit.Receive(t, messages)
	joins := func() int { return len(logger.Lines("^Kafka client: joining group$")) }
	before := joins()
	joinForGood(t, name) // s joins with it
	require.Greater(t, joins(), before)
	before = joins()
	third := joining(t, name)
	require.Eventually(t, func() bool { return joins() > before }, 30*time.Second, 10*time.Millisecond)
	msg.Ack()
	require.NoError(t, s.Close())
	third()
	offsets, err := admin(t, shared).FetchOffsets(t.Context(), name)
	require.NoError(t, err)
	committed, ok := offsets.Lookup(topic, 0)
	require.True(t, ok, "nothing is committed")
	require.EqualValues(t, 1, committed.At)
}

// Offsets of a deleted topic do not apply to a recreated topic of the same name.
func TestCloseInARebalanceCommitsNothingForATopicThatWasMadeAnew(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	for i := range 10 {
		produceRaw(t, shared, &kgo.Record{Topic: topic, Key: []byte("k"), Value: fmt.Append(nil, "old", i)})
	}
	logger := &testkit.Log{Verbose: true}
	s, err := kafka.NewSubscriber(kafka.SubscriberConfig{
		Connection: shared, ConsumerGroup: name, SessionTimeout: 30 * time.Second,
		MetadataMaxAge: 200 * time.Millisecond, MaxInFlight: 1, // it fetches nothing, and so does not notice
	}, logger)
	messages := subscribe(t, closed(t, s, err), topic)
	for range 3 {
		testkit.Receive(t, messages).Ack()
	}
	msg := testkit.Receive(t, messages)
	joins := func() int { return len(logger.Lines("^Kafka client: joining group$")) }
	before := joins()
	joinForGood(t, name)
	require.Greater(t, joins(), before)
	before = joins()
	third := joining(t, name)
	require.Eventually(t, func() bool { return joins() > before }, 30*time.Second, 10*time.Millisecond)

	remake(t, topic)
	publish(t, topic, keyed("new", 0, 5)...)
	ended := make(chan error)
	go func() { ended <- s.Close() }()
	require.Eventually(t, func() bool { _, err := s.Subscribe(t.Context(), topic); return err != nil }, 30*time.Second, time.Millisecond)
	msg.Ack()
	require.NoError(t, <-ended)
	third()
	offsets, err := admin(t, shared).FetchOffsets(t.Context(), name)
	require.NoError(t, err)
	committed, ok := offsets.Lookup(topic, 0)
	require.False(t, ok && committed.At > 0, "offset %d of the new topic is committed, none of it was handled", committed.At)
}
