//go:build gate

package pipeline_test

import (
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
	p, err := pipeline.New(db, pipeline.Config{Brokers: testkit.Kafka(t)}, logger)
	require.NoError(t, err)
	var running atomic.Int32
	hang := handlers.Route{Topic: topic, Type: "asked", Handler: func(*message.Message) error {
		running.Add(1)
		<-t.Context().Done()
		return nil
	}}
	slow, hung, paused := testkit.Group(t)+"-slow", testkit.Group(t)+"-hung", testkit.Group(t)+"-paused"
	testkit.Exec(t, db, "insert into millrace.inbox_pause (consumer, actor, reason) values ($1, 'ann', 'why')", paused)
	for name, limit := range map[string]time.Duration{slow: time.Hour, hung: 3 * time.Second, paused: time.Hour} {
		require.NoError(t, p.Consume(name, handlers.ConsumerConfig{HandlerTimeout: limit}, hang))
		testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at)
			select $1, 'parked-' || n, 'parked', $2, '', '{"event_type": "asked"}', now() - interval '1 hour' from generate_series(1, 5) n`, name, topic)
	}
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic, event_type) values ('first', $1, 'asked')", topic)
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
	require.Eventually(t, func() bool { return running.Load() == 10 }, time.Minute, 10*time.Millisecond)
	scrape()

	var health string
	require.Eventually(t, func() bool {
		health = fmt.Sprint(p.Health(t.Context()))
		return strings.Contains(health, hung+": parked events of "+topic+" stand still") && strings.Contains(health, hung+": partition 0")
	}, 2*time.Minute, time.Second)
	require.NotContains(t, health, slow)
	require.NotContains(t, health, paused)
	shown := scrape()
	require.Contains(t, shown, `millrace_consumer_overdue_handlers{consumer="`+hung+`"} 5`)
	require.NotRegexp(t, `stalled_seconds.*-slow.*} \d\d`, shown)
	require.Contains(t, shown, "millrace_pool_used_up 0")
	var named []any
	for _, line := range logger.Captured()[watermill.ErrorLogLevel] {
		if line.Msg == "A handler has outlived its time limit" {
			named = append(named, line.Fields["event_id"])
		}
	}
	require.ElementsMatch(t, []any{"first", "parked-1", "parked-2", "parked-3", "parked-4"}, named)
}
