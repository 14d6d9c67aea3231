package kafka_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/kafka/internal/producer"
)

func newPublisher(t *testing.T, config kafka.PublisherConfig) *kafka.Publisher {
	t.Helper()
	p, err := kafka.NewPublisher(config, nil)
	return closed(t, p, err)
}

func acknowledged(t *testing.T, results []result) {
	t.Helper()
	for _, r := range results {
		require.NoError(t, r.err)
	}
}

// fate is what a tapped connection does with a request.
type fate int

const (
	passed fate = iota
	closedBefore
	closedAfter // the broker has handled the request
)

type tappedConn struct {
	net.Conn
	decide func(key kmsg.Key, request []byte) fate
	lose   atomic.Bool
}

// Write relies on franz-go writing each request in one call.
func (c *tappedConn) Write(request []byte) (int, error) {
	decided := c.decide(kmsg.Key(binary.BigEndian.Uint16(request[4:])), request[4:])
	if decided == closedBefore {
		return len(request), c.Conn.(*net.TCPConn).CloseRead()
	}
	c.lose.Store(decided == closedAfter)
	return c.Conn.Write(request)
}

func (c *tappedConn) Read(to []byte) (int, error) {
	n, err := c.Conn.Read(to)
	if c.lose.Load() {
		return 0, io.EOF
	}
	return n, err
}

func tapped(connection kafka.Connection, decide func(key kmsg.Key, request []byte) fate) kafka.Connection {
	connection.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &tappedConn{Conn: conn, decide: decide}, nil
	}
	return connection
}

func TestTopicThatWaitsForReplicasLeavesTheConnectionToOthers(t *testing.T) {
	t.Parallel()
	cluster, connection := faulty(t)
	require.NoError(t, cluster.CreateTopic("slow", 1, nil))
	require.NoError(t, cluster.CreateTopic("quick", 1, nil))
	var firstTimeout atomic.Int32
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: "slow", Err: kerr.RequestTimedOut, When: func(r kmsg.Request) bool {
		firstTimeout.CompareAndSwap(0, r.(*kmsg.ProduceRequest).TimeoutMillis)
		return true
	}})
	frozen, thaw := context.WithCancel(t.Context())
	defer thaw()
	var requests atomic.Int32
	p := newPublisher(t, kafka.PublisherConfig{DeliveryTimeout: 20 * time.Second, Connection: tapped(connection, func(key kmsg.Key, _ []byte) fate {
		if key == kmsg.Produce && requests.Add(1) == 2 {
			<-frozen.Done()
		}
		return passed
	})})
	slow := start(t.Context(), t, p, "slow", 1, keyed("k", 0, 10)...)
	require.Eventually(t, func() bool { return requests.Load() == 2 }, time.Minute, time.Millisecond)
	acknowledged(t, produce(t, p, "quick", 1, keyed("k", 0, 10)...))
	require.Less(t, firstTimeout.Load(), int32(500), "milliseconds for which the shared connection may be blocked")
	thaw()
	acknowledged(t, slow())
	require.Equal(testkit.Promise(t), numbers(0, 10), payloads(t, connection, "slow"))
}

// sendsAroundARequestLimit expects brokers that close the connection for a request above 40,000 bytes.
func sendsAroundARequestLimit(t *testing.T, connection kafka.Connection) {
	t.Helper()
	topic := newTopic(t, connection, 1, nil)
	p := newPublisher(t, kafka.PublisherConfig{Connection: connection, DeliveryTimeout: 20 * time.Second})
	messages := keyed("k", 0, 502)
	messages[500].Payload = make([]byte, 50_000)
	results := produce(t, p, topic, 1, messages...)
	acknowledged(t, results[:500])
	require.ErrorIs(t, results[500].err, kafka.ErrTooLarge)
	require.ErrorContains(t, results[500].err, "socket.request.max.bytes")
	require.ErrorIs(t, results[501].err, event.ErrNotAttempted)
	acknowledged(t, produce(t, p, topic, 2, messages[501]))
	require.Equal(testkit.Promise(t), append(numbers(0, 500), "501"), payloads(t, connection, topic))
}

func TestRequestsThatEndConnectionsAreHalved(t *testing.T) {
	t.Parallel()
	sendsAroundARequestLimit(t, tapped(shared, func(_ kmsg.Key, request []byte) fate {
		if len(request) > 40_000 {
			return closedBefore
		}
		return passed
	}))
}

func TestLostAnswersToLargeRequestsDuplicateAndRefuseNothing(t *testing.T) {
	t.Parallel()
	for name, messages := range map[string][]*message.Message{
		"many records": keyed("k", 0, 500), "one record": {event.New("test", make([]byte, 50_000))},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic := newTopic(t, shared, 1, nil)
			var requests atomic.Int32
			p := newPublisher(t, kafka.PublisherConfig{Connection: tapped(shared, func(key kmsg.Key, _ []byte) fate {
				if key == kmsg.Produce && requests.Add(1) <= 2 {
					return closedAfter
				}
				return passed
			})})
			results := produce(t, p, topic, 1, messages...)
			acknowledged(t, results)
			require.Len(testkit.Promise(t), payloads(t, shared, topic), len(messages))
			require.EqualValues(t, len(messages)-1, results[len(results)-1].receipt.Offset)
		})
	}
}

func TestNoRequestExceedsMaxRequestBytes(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 6, nil)
	var exceeded atomic.Bool
	p := newPublisher(t, kafka.PublisherConfig{MaxRequestBytes: 5000, Connection: tapped(shared, func(_ kmsg.Key, request []byte) fate {
		exceeded.CompareAndSwap(false, len(request) > 5000)
		return passed
	})})
	var messages []*message.Message
	for key := range 30 {
		messages = append(messages, keyed(fmt.Sprint(key), 0, 10)...)
	}
	acknowledged(t, produce(t, p, topic, 1, messages...))
	for size := 5000; ; size-- {
		err := p.Publish(topic, event.New("test", make([]byte, size)))
		if err == nil {
			break
		}
		require.ErrorIs(t, err, kafka.ErrTooLarge)
	}
	require.False(t, exceeded.Load())
}

func TestTopicsShareMetadataRequests(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 1, nil)
	asking, asked := context.WithCancel(t.Context())
	defer asked()
	var requests atomic.Int32
	p := newPublisher(t, kafka.PublisherConfig{Connection: tapped(shared, func(key kmsg.Key, _ []byte) fate {
		if key == kmsg.Metadata {
			requests.Add(1)
			<-asking.Done()
		}
		return passed
	})})
	var missing []func() []result
	for n := range 1000 {
		missing = append(missing, start(t.Context(), t, p, fmt.Sprint(topic, "-", n), 1, keyed("k", 0, 1)...))
	}
	healthy := start(t.Context(), t, p, topic, 1, keyed("k", 0, 1)...)
	asked()
	acknowledged(t, healthy())
	for _, wait := range missing {
		require.ErrorIs(t, wait()[0].err, kafka.ErrUnknownTopic)
	}
	t.Log(requests.Load(), "requests")
	require.Less(t, requests.Load(), int32(200))
	require.NoError(t, p.Health(), "the brokers answer")
}

// dated gives every record a timestamp of its own.
type dated struct{ kafka.Marshaler }

func (m dated) Marshal(topic string, msg *message.Message) (*sarama.ProducerMessage, error) {
	record, err := m.Marshaler.Marshal(topic, msg)
	if err == nil {
		record.Timestamp = time.Now().AddDate(1, 0, 0)
	}
	return record, err
}

func TestFaultsOfTheSenderAreNotBlamedOnMessages(t *testing.T) {
	t.Parallel()
	for refusal, remedy := range map[*kerr.Error]string{
		kerr.InvalidTimestamp: "clock", kerr.UnsupportedForMessageFormat: "Compression", kerr.UnsupportedCompressionType: "Compression",
	} {
		cluster, connection := faulty(t)
		require.NoError(t, cluster.CreateTopic("t", 1, nil))
		fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: refusal, Count: -1})
		p := newPublisher(t, kafka.PublisherConfig{Connection: connection})
		results := produce(t, p, "t", 1, keyed("k", 0, 4)...)
		require.False(t, slices.ContainsFunc(results, func(r result) bool { return event.IsPermanent(r.err) }), refusal.Message)
		require.ErrorIs(t, results[0].err, event.ErrTopicUnavailable)
		require.ErrorContains(t, results[0].err, remedy)
		if strings.Contains(refusal.Message, "TIMESTAMP") {
			require.ErrorIs(t, p.Health(), producer.ErrClock)
			own := newPublisher(t, kafka.PublisherConfig{Connection: connection, Marshaler: dated{}})
			require.True(t, event.IsPermanent(own.Publish("t", keyed("k", 0, 1)...)), "a timestamp that belongs to the message")
		}
		fault.Remove()
		acknowledged(t, produce(t, p, "t", 2, keyed("k", 0, 4)...))
		require.Equal(testkit.Promise(t), numbers(0, 4), payloads(t, connection, "t"))
	}
}
