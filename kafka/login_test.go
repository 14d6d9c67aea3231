package kafka_test

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

type closableLogin struct {
	sasl.Mechanism
	closed atomic.Bool
}

func (l *closableLogin) Close() { l.closed.Store(true) }

func TestOwnLoginServesEveryClientAndIsClosedByNone(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"), kfake.EnableSASL(), kfake.Superuser("PLAIN", "user", "example"))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	login := &closableLogin{Mechanism: plain.Auth{User: "user", Pass: "example"}.AsMechanism()}
	connection := kafka.Connection{Brokers: cluster.ListenAddrs(), Login: login}
	client, err := connection.NewClient(nil)
	require.NoError(t, err)
	require.NoError(t, client.Ping(t.Context()))
	client.Close()
	require.False(t, login.closed.Load())
	require.NoError(t, newPublisher(t, kafka.PublisherConfig{Connection: connection}).Publish("t", keyed("k", 0, 1)...))
	testkit.Receive(t, subscribe(t, subscriber(t, connection, kafka.SubscriberConfig{}), "t")).Ack()
}

func TestLoginFieldsThatWouldBeIgnoredAreRefused(t *testing.T) {
	connection := kafka.Connection{Brokers: shared.Brokers, SASL: kafka.SASL{Mechanism: kafka.SASLOAuthBearer, Username: "user", Password: "token"}}
	require.ErrorContains(t, connection.Validate(), "SASL.Username: leave it out")
	connection.Login = plain.Auth{}.AsMechanism()
	require.ErrorContains(t, connection.Validate(), "Login: it replaces")
}
