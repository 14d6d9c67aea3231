//go:build gate

package guides

import (
	"context"
	"database/sql"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestMovedHandlersHaveTheMetricsOfTheDashboard(t *testing.T) {
	t.Parallel()
	p, err := pipeline.New(testkit.Migrated(t), pipeline.Config{Broker: pipeline.Postgres}, nil)
	require.NoError(t, err)
	router, nothing := message.NewDefaultRouter(nil), func(*message.Message) error { return nil }
	poisonQueue, err := wmiddleware.PoisonQueue(gochannel.NewGoChannel(gochannel.Config{}, nil), "poison")
	require.NoError(t, err)
	require.NoError(t, MoveOneHandler(p, router, poisonQueue, wmiddleware.Retry{}.Middleware, nothing))
	reports, err := p.Subscriber("orders.reports")
	require.NoError(t, err)
	router.AddConsumerHandler("report", "orders", reports, nothing)
	endpoints, err := RouterMetrics(p, router)
	require.NoError(t, err)
	testkit.Run(t, p)
	testkit.Run(t, router)

	require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
		return p.Outbox().Publish("orders", message.NewMessageWithContext(ctx, "a", nil))
	}))
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		answer := httptest.NewRecorder()
		endpoints.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		for handler, consumer := range map[string]string{"bill": "orders.billing", "report": "orders.reports"} {
			require.Contains(t, answer.Body.String(), `handler_execution_time_seconds_count{handler_name="`+handler+`",success="true"} 1`)
			require.Contains(t, answer.Body.String(), `subscriber_messages_received_total{acked="acked",handler_name="`+handler+`"`)
			require.Contains(t, answer.Body.String(), `millrace_consumer_applied_total{consumer="`+consumer+`"} 1`)
		}
	}, time.Minute, 20*time.Millisecond)
}
