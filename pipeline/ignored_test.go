package pipeline_test

import (
	"crypto/tls"
	"net"
	"net/http"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/retention"
)

func loggedErrors(log *watermill.CaptureLoggerAdapter) (texts []string) {
	for _, line := range log.Captured()[watermill.ErrorLogLevel] {
		texts = append(texts, line.Err.Error())
	}
	return texts
}

func TestAnIgnoredSettingOfAPipelineIsLoggedWithTheFieldToUse(t *testing.T) {
	db := testkit.DB(t)
	connection := kafka.Connection{Brokers: []string{"127.0.0.1:1"}, Dialer: new(net.Dialer).DialContext}
	for want, change := range map[string]func(*pipeline.Config){
		"": func(c *pipeline.Config) { // repeating a value loses nothing
			c.Brokers, c.Publisher.Connection, c.Forwarder.Outbox.Schema = connection.Brokers, connection, "millrace"
		},
		"Publisher.Connection.TLS is ignored: set Connection.TLS": func(c *pipeline.Config) { c.Publisher.Connection.TLS = &tls.Config{} },
		"Subscriber.Connection.SASL is ignored":                   func(c *pipeline.Config) { c.Subscriber.Connection.SASL.Password = "secret" },
		"Connection.Brokers":                                      func(c *pipeline.Config) { c.Brokers = []string{"127.0.0.1:2"} },
		`Forwarder.Outbox.Schema "shop" is ignored: set Schema`:   func(c *pipeline.Config) { c.Forwarder.Outbox.Schema = "shop" },
		"InitializePartitions":                                    func(c *pipeline.Config) { c.Subscriber.InitializePartitions = 6 },
	} {
		config, log := pipeline.Config{Connection: connection}, watermill.NewCaptureLogger()
		change(&config)
		p, err := pipeline.New(db, config, log)
		require.NoError(t, err)
		require.NoError(t, p.Close())
		if want == "" {
			require.Empty(t, loggedErrors(log))
			continue
		}
		logged := loggedErrors(log)
		require.Len(t, logged, 1)
		require.Contains(t, logged[0], want)
		require.NotContains(t, logged[0], "secret")
	}
}

func TestAnIgnoredSettingOfAPartIsLogged(t *testing.T) {
	t.Parallel()
	db, log := testkit.Migrated(t), watermill.NewCaptureLogger()
	_, err := console.New(db, console.Config{
		Authorize: func(*http.Request) console.User { return console.User{} }, Logger: log, Retention: retention.Config{Schema: "shop"},
	})
	require.NoError(t, err)
	relay, err := outbox.NewSubscriber(db, outbox.SubscriberConfig{MaxInFlight: 8}, log)
	require.NoError(t, err)
	require.NoError(t, relay.Close())
	insert, err := outbox.PrepareInsert(t.Context(), db, "")
	require.NoError(t, err)
	defer insert.Close()
	for _, schema := range []string{"", "shop"} {
		_, err = outbox.NewContextPublisher(outbox.PublisherConfig{Schema: schema, Insert: insert}, log)
		require.NoError(t, err)
	}
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	subscriber, err := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: kafka.Connection{Brokers: []string{"127.0.0.1:1"}}, OffsetStore: store}, log)
	require.NoError(t, err)
	require.NoError(t, subscriber.Close())

	lines := loggedErrors(log)
	require.Len(t, lines, 4)
	for n, want := range []string{"Retention.Schema", "MaxInFlight", "PrepareInsert", "ConsumerGroup"} {
		require.Contains(t, lines[n], want)
	}
}
