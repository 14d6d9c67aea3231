package guides

import (
	"net/http"
	"time"

	wmetrics "github.com/ThreeDotsLabs/watermill/components/metrics"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/middleware"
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

// SlowReports returns the subscriber of a handler that has its own time limit and retries.
func SlowReports(p *pipeline.Pipeline) (message.Subscriber, error) {
	return p.SubscriberWith("orders.reports", handlers.ConsumerConfig{
		HandlerTimeout: 5 * time.Minute,
		Retry:          &middleware.Retry{MaxRetries: 1, InitialInterval: time.Second},
	})
}

// RouterMetrics adds Watermill's metrics of a router to those of the pipeline. Call it after you have added p.Middleware.
func RouterMetrics(p *pipeline.Pipeline, router *message.Router) (http.Handler, error) {
	registry := prometheus.NewRegistry()
	wmetrics.NewPrometheusMetricsBuilder(registry, "", "").AddPrometheusRouterMetrics(router)
	return p.Endpoints(registry)
}
