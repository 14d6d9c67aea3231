//go:build gate

package kafka_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

func TestHealthNamesAnAdvertisedAddressThatLeadsNowhere(t *testing.T) {
	t.Parallel()
	cluster, direct := faulty(t)
	require.NoError(t, cluster.CreateTopic("t", 1, nil))
	const seed = "seed.invalid:9092" // never resolved: the Dialer leads it to the cluster
	nowhere := errors.New("leads nowhere")
	var repaired atomic.Bool
	route, cutRoute := context.WithCancel(t.Context())
	defer cutRoute()
	connection := kafka.Connection{Brokers: []string{seed}, Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != seed && !repaired.Load() {
			return nil, nowhere
		}
		conn, err := new(net.Dialer).DialContext(ctx, network, direct.Brokers[0])
		if err == nil && address != seed {
			context.AfterFunc(route, func() { _ = conn.Close() })
		}
		return conn, err
	}}
	p := newPublisher(t, kafka.PublisherConfig{Connection: connection})
	s := subscriber(t, connection, kafka.SubscriberConfig{ConsumerGroup: group()})
	sent, messages := start(t.Context(), t, p, "t", 1, keyed("k", 0, 1)...), subscribe(t, s, "t")
	require.Eventually(t, func() bool { return errors.Is(p.Health(), nowhere) && errors.Is(s.Health(), nowhere) }, 30*time.Second, 10*time.Millisecond)
	repaired.Store(true)
	acknowledged(t, sent())
	require.Equal(t, numbers(0, 1), bodies(t, messages, 1))
	require.NoError(t, p.Health())
	require.NoError(t, s.Health())
	require.NoError(t, s.Close())

	// Above, the failed join reported the error. franz-go repeats a failed fetch without a word, so only its hooks can tell.
	reader := subscriber(t, connection, kafka.SubscriberConfig{})
	testkit.Receive(t, subscribe(t, reader, "t")).Ack()
	repaired.Store(false)
	cutRoute()
	require.Eventually(t, func() bool {
		err := reader.Health()
		return errors.Is(err, nowhere) && strings.Contains(err.Error(), direct.Brokers[0])
	}, 30*time.Second, 10*time.Millisecond)
}

// A firewall rule or an expired certificate refuses further connections and leaves the open ones alone.
func TestHealthNamesABrokerThatAnswersButRefusesTheConnectionForFetches(t *testing.T) {
	t.Parallel()
	cluster, connection := faulty(t)
	require.NoError(t, cluster.CreateTopic("t", 1, nil))
	p := newPublisher(t, kafka.PublisherConfig{Connection: connection})
	require.NoError(t, p.Publish("t", keyed("k", 0, 1)...))
	refused := errors.New("refused")
	var refusing atomic.Bool
	connection.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
		if refusing.Load() {
			return nil, refused
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	s := subscriber(t, connection, kafka.SubscriberConfig{MetadataMaxAge: 100 * time.Millisecond}) // keeps an open connection answering
	messages := subscribe(t, s, "t")
	testkit.Receive(t, messages).Ack()

	refusing.Store(true)
	cluster.ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) { return nil, net.ErrClosed, true })
	require.Eventually(t, func() bool {
		err := s.Health()
		return errors.Is(err, refused) && strings.Contains(err.Error(), connection.Brokers[0])
	}, 30*time.Second, 10*time.Millisecond)

	refusing.Store(false)
	require.NoError(t, p.Publish("t", keyed("k", 0, 1)...))
	testkit.Receive(t, messages).Ack()
	require.NoError(t, s.Health())
}

func TestForbiddenFetchIsLoggedOnceAndRepeatedSlowly(t *testing.T) {
	t.Parallel()
	cluster, connection := faulty(t)
	require.NoError(t, cluster.CreateTopic("t", 1, nil))
	require.NoError(t, newPublisher(t, kafka.PublisherConfig{Connection: connection}).Publish("t", keyed("k", 0, 1)...))
	fault := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: "t", Err: kerr.TopicAuthorizationFailed, Count: -1})
	log := &testkit.Log{}
	s, err := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: connection, ConsumerGroup: group()}, log)
	messages := subscribe(t, closed(t, s, err), "t")
	require.Eventually(t, func() bool { return errors.Is(s.Health(), kerr.TopicAuthorizationFailed) }, 30*time.Second, 10*time.Millisecond)
	t.Log(fault.Hits(), "fetches")
	require.Less(t, fault.Hits(), 40)
	require.Len(t, log.Errors(""), 1)
	fault.Remove()
	require.Equal(t, numbers(0, 1), bodies(t, messages, 1))
	require.NoError(t, s.Health())
}

func TestReplacedPasswordIsUsedForTheNextLogin(t *testing.T) {
	t.Parallel()
	for _, mechanism := range []string{kafka.SASLPlain, kafka.SASLScramSHA256, kafka.SASLScramSHA512} {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"), kfake.EnableSASL(), kfake.Superuser(mechanism, "user", "second"))
		require.NoError(t, err)
		t.Cleanup(cluster.Close)
		var logins atomic.Int32
		p := newPublisher(t, kafka.PublisherConfig{DeliveryTimeout: 20 * time.Second, Connection: kafka.Connection{
			Brokers: cluster.ListenAddrs(), SASL: kafka.SASL{Mechanism: mechanism, Username: "user"},
			ReadPassword: func(context.Context) (string, error) {
				if logins.Add(1) == 1 {
					return "first", nil
				}
				return "second", nil
			},
		}})
		require.NoError(t, p.Publish("t", keyed("k", 0, 1)...), mechanism)
	}
}

func TestHealthNamesAPartitionWithoutALeader(t *testing.T) {
	t.Parallel()
	cluster, connection := faulty(t)
	cluster.ControlKey(kmsg.Metadata.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		response := request.ResponseKind().(*kmsg.MetadataResponse)
		response.Topics = []kmsg.MetadataResponseTopic{{Topic: new("t"), Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: -1}}}}
		return response, nil, true
	})
	p := newPublisher(t, kafka.PublisherConfig{Connection: connection, DeliveryTimeout: time.Hour, CloseTimeout: time.Millisecond})
	start(t.Context(), t, p, "t", 1, keyed("k", 0, 1)...)
	require.Eventually(t, func() bool { return errors.Is(p.Health(), kerr.LeaderNotAvailable) }, 30*time.Second, 10*time.Millisecond)
}
