package pipeline_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestEndpointsServesTheMetricsWithAnyRegisterer(t *testing.T) {
	t.Parallel()
	behind := prometheus.NewRegistry()
	for name, registerer := range map[string]prometheus.Registerer{
		"nil": nil, "a nil registry": (*prometheus.Registry)(nil), "a registry": prometheus.NewRegistry(),
		"a wrapper": prometheus.WrapRegistererWith(prometheus.Labels{"service": "shop"}, behind),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := testkit.Migrated(t)
			p, err := pipeline.New(db, pipeline.Config{Transport: newSharedClient().transport()}, nil)
			require.NoError(t, err)
			m := &team{t: t, db: db, name: "billing", topic: "orders", p: p}
			m.endpoints, err = p.Endpoints(registerer)
			require.NoError(t, err)
			require.NoError(t, p.Handle(m.name, m.topic, nothing))
			testkit.Run(t, p)
			m.write("a")
			m.await(m.metrics, `millrace_consumer_applied_total{consumer="billing"} 1`)
			m.await(m.metrics, "handler_execution_time_seconds_count")
			if name == "a wrapper" {
				answer := httptest.NewRecorder()
				promhttp.HandlerFor(behind, promhttp.HandlerOpts{}).ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/", nil))
				require.Contains(t, answer.Body.String(), `millrace_consumer_applied_total{consumer="billing",service="shop"} 1`)
			}
		})
	}
}
