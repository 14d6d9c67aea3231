package kafka_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

func TestEveryBadFieldIsNamed(t *testing.T) {
	connection := kafka.Connection{Brokers: []string{"nowhere"}, SASL: kafka.SASL{Mechanism: "KERBEROS"}}
	_, err := kafka.NewPublisher(kafka.PublisherConfig{
		Connection: connection, Partitioner: "x", Compression: "x", MaxMessageBytes: 1, ChunkSize: -1,
		DeliveryTimeout: -1, CloseTimeout: -1, MetadataMaxAge: -1,
	}, nil)
	for _, field := range []string{"Brokers", "SASL.Mechanism", "SASL.Username", "SASL.Password", "Partitioner", "Compression",
		"MaxMessageBytes", "ChunkSize", "DeliveryTimeout", "CloseTimeout", "MetadataMaxAge"} {
		require.ErrorContains(t, err, field+":")
	}
	_, err = kafka.NewSubscriber(kafka.SubscriberConfig{
		Connection: connection, Parallelism: -1, MaxInFlight: -1, CommitInterval: 1, NackResendDelay: -1, CloseTimeout: -1,
		HandOverTimeout: -1, SessionTimeout: -1, Start: "x", MaxInFlightBytes: -1, MetadataMaxAge: -1,
		StartAt: time.Unix(-1, 0), StartOffsets: map[int32]int64{0: -1, 1: 1}, InitializePartitions: -2, InitializeReplication: -2,
	}, nil)
	for _, field := range []string{"Brokers", "SASL.Mechanism", "Parallelism", "MaxInFlight", "CommitInterval", "NackResendDelay",
		"CloseTimeout", "HandOverTimeout", "SessionTimeout", "Start", "MaxInFlightBytes", "MetadataMaxAge", "StartAt", "StartOffsets", "InitializePartitions", "InitializeReplication"} {
		require.ErrorContains(t, err, field+":")
	}
	require.ErrorContains(t, kafka.Connection{}.Validate(), "Brokers: missing")
	require.NoError(t, kafka.PublisherConfig{Connection: shared}.Validate())
	require.NoError(t, kafka.SubscriberConfig{Connection: shared}.Validate())
	for _, mechanism := range []string{kafka.SASLPlain, kafka.SASLScramSHA256, kafka.SASLScramSHA512} {
		connection := shared
		connection.SASL = kafka.SASL{Mechanism: mechanism, Username: "u", Password: "p"}
		require.NoError(t, connection.Validate())
	}
}

func TestPasswordIsNeverPrinted(t *testing.T) {
	config := kafka.PublisherConfig{Connection: kafka.Connection{SASL: kafka.SASL{Mechanism: "x", Username: "u", Password: "secret"}}}
	for _, format := range []string{"%v", "%+v", "%#v", "%s"} {
		require.NotContains(t, fmt.Sprintf(format, config), "secret")
		require.NotContains(t, fmt.Sprintf(format, &config.Connection), "secret")
	}
	encoded, err := json.Marshal(config.Connection.SASL)
	require.NoError(t, err)
	require.NotContains(t, string(encoded), "secret")
	require.NotContains(t, config.Validate().Error(), "secret")
}

// A program that has to go through a proxy gets every connection through its own dialer, and none past it.
func TestDialerOpensEveryConnection(t *testing.T) {
	var dialed atomic.Int64
	connection := kafka.Connection{Brokers: shared.Brokers, Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
		dialed.Add(1)
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	topic := testkit.Topic(t, 1)
	p, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection}, nil)
	require.NoError(t, err)
	require.NoError(t, p.Publish(topic, message.NewMessage("1", []byte("x"))))
	require.NoError(t, p.Close())
	require.Positive(t, dialed.Load())

	away := errors.New("no way to the broker")
	connection.Dialer = func(context.Context, string, string) (net.Conn, error) { return nil, away }
	p, err = kafka.NewPublisher(kafka.PublisherConfig{Connection: connection, DeliveryTimeout: time.Second}, nil)
	require.NoError(t, err)
	require.Error(t, p.Publish(topic, message.NewMessage("2", []byte("x"))))
	require.NoError(t, p.Close())
}

// With TLS, the dialer's connection is encrypted, and the broker's certificate is checked against its address.
func TestDialerAndTLS(t *testing.T) {
	asked := make(chan struct{}, 100)
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{VerifyConnection: func(tls.ConnectionState) error {
		asked <- struct{}{}
		return nil
	}}
	server.StartTLS()
	defer server.Close()
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	p, err := kafka.NewPublisher(kafka.PublisherConfig{
		Connection: kafka.Connection{
			Brokers: []string{server.Listener.Addr().String()}, TLS: &tls.Config{RootCAs: roots},
			Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, address)
			},
		},
		DeliveryTimeout: time.Second,
	}, nil)
	require.NoError(t, err)
	defer p.Close()
	require.Error(t, p.Publish("orders", message.NewMessage("1", []byte("x"))), "no broker")
	testkit.Await(t, asked, 20*time.Second, "no handshake was completed")
}

func TestSpacesAroundABrokersAddressAreIgnored(t *testing.T) {
	t.Parallel()
	given := []string{" " + testkit.Kafka(t)[0] + "\n"}
	asGiven := slices.Clone(given)
	client, err := kafka.Connection{Brokers: given}.NewClient(nil)
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.Ping(t.Context()))
	require.Equal(t, asGiven, given, "the list belongs to the caller")

	require.NoError(t, kafka.Connection{Brokers: strings.Split("a:1, [::1]:2", ",")}.Validate())
	require.ErrorContains(t, kafka.Connection{Brokers: strings.Split("a:1, ", ",")}.Validate(), "is not host:port")
}
