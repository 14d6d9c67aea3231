//go:build gate

package pipeline_test

import (
	"context"
	"net/http"
	"testing"

	wmetrics "github.com/ThreeDotsLabs/watermill/components/metrics"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestWatermillsMetricsOfTwoRoutersShareARegistry(t *testing.T) {
	t.Parallel()
	region := []wmetrics.MetricLabel{{Label: "region", ComputeValueFn: func(context.Context) string { return "eu" }}}
	for name, c := range map[string]struct {
		labels         []wmetrics.MetricLabel
		endpointsFirst bool
		want           string
	}{
		"the same labels":             {nil, false, ""},
		"additional labels":           {region, false, `region="eu",`},
		"additional labels, put last": {region, true, `region="eu",`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := &team{t: t, name: "billing", topic: "orders"}
			var err error
			m.p, err = pipeline.New(testkit.Migrated(t), pipeline.Config{Broker: pipeline.Postgres}, nil)
			require.NoError(t, err)
			nothing := func(*message.Message) error { return nil }
			require.NoError(t, m.p.Handle("mail", m.topic, nothing))
			registry, router := prometheus.NewRegistry(), m.router(nothing, m.p.Middleware)
			if c.endpointsFirst {
				m.endpoints, err = m.p.Endpoints(registry)
			}
			wmetrics.NewPrometheusMetricsBuilderWithConfig(registry, wmetrics.PrometheusMetricsBuilderConfig{AdditionalLabels: c.labels}).
				AddPrometheusRouterMetrics(router)
			if !c.endpointsFirst {
				m.endpoints, err = m.p.Endpoints(registry)
			}
			require.NoError(t, err)
			testkit.Run(t, m.p)
			testkit.Run(t, router)

			m.write("a")
			m.await(m.metrics, `handler_execution_time_seconds_count{handler_name="bill",`+c.want+`success="true"} 1`)
			m.await(m.metrics, `subscriber_messages_received_total{acked="acked",handler_name="bill",`+c.want+`subscriber_name`)
			m.await(m.metrics, `handler_execution_time_seconds_count{handler_name="mail`)
			require.Equal(t, http.StatusOK, m.get("/metrics").Code)
		})
	}
}
