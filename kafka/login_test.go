package kafka_test

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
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

func TestALoginSendsItsSecretInClearTextOnlyToLoopbackOrIfAllowed(t *testing.T) {
	t.Parallel()
	remote := []string{"localhost:9092", "kafka.example.com:9092"}
	password := kafka.SASL{Mechanism: kafka.SASLPlain, Username: "user", Password: "example"}
	for _, refused := range []kafka.Connection{
		{Brokers: remote, SASL: password},
		{Brokers: remote, SASL: kafka.SASL{Mechanism: kafka.SASLOAuthBearer, Password: "token"}},
		{Brokers: remote, Login: plain.Auth{}.AsMechanism()},
	} {
		require.ErrorContains(t, refused.Validate(), "AllowClearText")
	}
	for _, accepted := range []kafka.Connection{
		{Brokers: remote},
		{Brokers: remote, SASL: password, TLS: &tls.Config{}},
		{Brokers: remote, SASL: password, AllowClearText: true},
		{Brokers: remote, SASL: kafka.SASL{Mechanism: kafka.SASLScramSHA256, Username: "user", Password: "example"}},
		{Brokers: []string{"localhost:9092", " [::1]:9092"}, SASL: password},
	} {
		require.NoError(t, accepted.Validate())
	}

	// Validate sees neither the brokers that a cluster names, nor a client that is built from Options.
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.EnableSASL(), kfake.Superuser("PLAIN", "user", "example"))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	ping := func(allowed bool) error {
		toCluster := func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, cluster.ListenAddrs()[0])
		}
		client, err := kgo.NewClient(kafka.Connection{Brokers: remote[1:], SASL: password, Dialer: toCluster, AllowClearText: allowed}.Options(nil)...)
		require.NoError(t, err)
		defer client.Close()
		return client.Ping(t.Context())
	}
	require.ErrorContains(t, ping(false), "AllowClearText")
	require.NoError(t, ping(true))
}
