package guides

import (
	"net/http"

	wmetrics "github.com/ThreeDotsLabs/watermill/components/metrics"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/pipeline"
)

// MoveOneHandler moves bill, and leaves the router's other handlers as they are.
func MoveOneHandler(p *pipeline.Pipeline, router *message.Router, poisonQueue, retry message.HandlerMiddleware, bill message.NoPublishHandlerFunc) error {
	router.AddMiddleware(poisonQueue, retry, p.Middleware)
	billing, err := p.Subscriber("orders.billing")
	if err != nil {
		return err
	}
	router.AddConsumerHandler("bill", "orders", billing, bill)
	return nil
}

// RouterMetrics adds Watermill's metrics of a router to those of the pipeline. Call it after you have added p.Middleware.
func RouterMetrics(p *pipeline.Pipeline, router *message.Router) (http.Handler, error) {
	registry := prometheus.NewRegistry()
	wmetrics.NewPrometheusMetricsBuilder(registry, "", "").AddPrometheusRouterMetrics(router)
	return p.Endpoints(registry)
}
