//go:build gate

package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestHealthTellsSlowHandlersFromHungOnes(t *testing.T) {
	t.Parallel()
	db, topic, logger := testkit.Migrated(t), testkit.Topic(t, 1), watermill.NewCaptureLogger()
	config := pipeline.Config{Brokers: testkit.Kafka(t)}
	config.Subscriber.Parallelism = 1 // so parked events borrow no worker, and the fifth waits
	p, err := pipeline.New(db, config, logger)
	require.NoError(t, err)
	var running atomic.Int32
	hang := handlers.Route{Topic: topic, Type: "asked", Handler: func(*message.Message) error {
		running.Add(1)
		<-t.Context().Done()
		return nil
	}}
	slow, hung, paused := testkit.Group(t)+"-slow", testkit.Group(t)+"-hung", testkit.Group(t)+"-paused"
	testkit.Exec(t, db, "insert into millrace.inbox_pause (consumer, actor, reason) values ($1, 'ann', 'why')", paused)
	limited, calling := testkit.Group(t)+"-limited", testkit.Group(t)+"-calling"
	testkit.Exec(t, db, "insert into millrace.inbox_rate (consumer, last_at) values ($1, now())", limited)
	require.NoError(t, p.Consume(calling, handlers.ConsumerConfig{HandlerTimeout: 3 * time.Second},
		handlers.Call(handlers.Event[int]{Topic: topic, Type: "asked"}, "send", func(context.Context, string, int) (int, error) { return 0, hang.Handler(nil) }, nil)))
	for name, config := range map[string]handlers.ConsumerConfig{
		slow: {HandlerTimeout: time.Hour}, hung: {HandlerTimeout: 3 * time.Second}, paused: {}, limited: {RateLimit: handlers.RateLimit{Events: 1, Per: time.Hour}},
	} {
		require.NoError(t, p.Consume(name, config, hang))
		testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at)
			select $1, 'parked-' || n, 'parked', $2, '', '{"event_type": "asked"}', now() - interval '1 hour' from generate_series(1, 5) n`, name, topic)
	}
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic, event_type, payload) values ('first', $1, 'asked', '1')", topic)
	endpoints, err := p.Endpoints(nil)
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- p.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, errors.Join(<-ended, p.Close())) })
	scrape := func() string {
		response := httptest.NewRecorder()
		endpoints.ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		return response.Body.String()
	}
	require.Eventually(t, func() bool { return running.Load() == 11 }, time.Minute, 10*time.Millisecond)
	scrape()

	var health string
	require.Eventually(t, func() bool {
		health = fmt.Sprint(p.Health(t.Context()))
		return strings.Contains(health, hung+": parked events of "+topic+" stand still") && strings.Contains(health, hung+": partition 0")
	}, 2*time.Minute, time.Second)
	require.NotContains(t, health, slow)
	require.NotContains(t, health, paused)
	require.NotContains(t, health, limited)
	shown := scrape()
	require.Contains(t, shown, `millrace_consumer_gate_waiting{consumer="`+limited+`"} 5`)
	require.Contains(t, shown, `millrace_consumer_overdue_handlers{consumer="`+calling+`"} 1`)
	require.Contains(t, shown, `millrace_consumer_overdue_handlers{consumer="`+hung+`"} 5`)
	require.NotRegexp(t, `stalled_seconds.*-(slow|limited).*} \d\d`, shown)
	require.Contains(t, shown, "millrace_pool_used_up 0")
	var named []any
	for _, line := range logger.Captured()[watermill.ErrorLogLevel] {
		if line.Msg == "A handler has outlived its time limit" {
			named = append(named, line.Fields["event_id"])
		}
	}
	require.ElementsMatch(t, []any{"first", "first", "parked-1", "parked-2", "parked-3", "parked-4"}, named)
}
