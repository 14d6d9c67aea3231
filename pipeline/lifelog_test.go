package pipeline_test

import (
	"context"
	"database/sql"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestServiceLogsFewLines(t *testing.T) {
	changelog, err := os.ReadFile("../CHANGELOG.md")
	require.NoError(t, err)
	release := regexp.MustCompile(`(?m)^## (\d.+)$`).FindStringSubmatch(string(changelog))[1]

	for broker, config := range map[string]pipeline.Config{"kafka": {Brokers: testkit.Kafka(t)}, "postgres": {Broker: pipeline.Postgres}} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()
			log, consumer := serve(t, config, handlers.ConsumerConfig{})

			require.Empty(t, log.Captured()[watermill.ErrorLogLevel])
			want := []string{
				"Millrace is starting", "Millrace is ready", "Reconciliation has ended", "Millrace has stopped",
				"Claimed shards: this relay sends the events in these parts of the outbox", "A new consumer begins", "A new consumer begins",
			}
			require.ElementsMatch(t, want, texts(log, watermill.InfoLogLevel))
			lines := log.Captured()[watermill.InfoLogLevel]
			require.Subset(t, lines[0].Fields, watermill.LogFields{"version": release, "broker": broker})
			ready := lines[slices.Index(texts(log, watermill.InfoLogLevel), "Millrace is ready")]
			require.Equal(t, consumer+"a,"+consumer+"b", ready.Fields["consumers"])
			require.Contains(t, texts(log, watermill.DebugLogLevel), "Starting handler")
		})
	}
}

// serve runs two consumers, whose names end in a and b, until both have handled an event and a reconciliation has ended.
func serve(t *testing.T, config pipeline.Config, settings handlers.ConsumerConfig) (log *watermill.CaptureLoggerAdapter, consumer string) {
	t.Helper()
	_, url := testkit.MigratedDatabase(t)
	log, consumer = watermill.NewCaptureLogger(), testkit.Group(t)
	p, err := pipeline.Open(t.Context(), url, config, log)
	require.NoError(t, err)
	defer func() { assert.NoError(t, p.Close()) }()
	counted := handlers.Event[int]{Topic: testkit.Topic(t, 1), Type: "counted"}
	for _, name := range []string{consumer + "b", consumer + "a"} {
		require.NoError(t, p.Consume(name, settings, counted.On(func(context.Context, *sql.Tx, int) error { return nil })))
	}
	sendEarlier(t, url, config, counted)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- p.Run(ctx) }()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		require.Equal(c, 2, testkit.Scan[int](t, p.DB(), "select count(*) from millrace.inbox"))
		require.Contains(c, texts(log, watermill.InfoLogLevel), "Reconciliation has ended")
	}, time.Minute, 20*time.Millisecond)
	require.Error(t, p.Run(ctx), "a second call logs nothing either")
	stop()
	require.NoError(t, testkit.Receive(t, ended))
	return log, consumer
}

// sendEarlier gives the broker an event before any consumer starts. On Kafka, a new consumer is logged only if its topic has a past.
func sendEarlier(t *testing.T, url string, config pipeline.Config, counted handlers.Event[int]) {
	t.Helper()
	config.Upkeep.Mode = pipeline.UpkeepOff
	p, err := pipeline.Open(t.Context(), url, config, watermill.NopLogger{})
	require.NoError(t, err)
	stop := testkit.Run(t, p)
	defer stop()
	require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error { return counted.Publish(ctx, p.Outbox(), 1) }))
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, p.DB(), "select exists (select from millrace.outbox_receipt)")
	}, time.Minute, 20*time.Millisecond)
}

func texts(log *watermill.CaptureLoggerAdapter, level watermill.LogLevel) (all []string) {
	for _, line := range log.Captured()[level] {
		all = append(all, line.Msg)
	}
	return all
}
