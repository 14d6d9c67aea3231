package pipeline

import (
	"errors"
	"sync"

	wmetrics "github.com/ThreeDotsLabs/watermill/components/metrics"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"
)

// addRouterMetrics adds Watermill's metrics of the pipeline's router to a registry that may also get those of the user's router.
// A registry accepts one set of labels for each name, and Watermill panics at a second. So the user's go first: the pipeline's are
// registered only when its router starts.
func addRouterMetrics(registry prometheus.Registerer, router *message.Router) {
	builder := wmetrics.NewPrometheusMetricsBuilder(&yieldingRegistry{Registerer: registry}, "", "")
	// Watermill registers the handlers' metric at once, and the others when a router starts. So the handlers' metric goes first,
	// and reveals whether the user's labels differ.
	handlers := sync.OnceValue(builder.NewRouterMiddleware)
	router.AddPublisherDecorators(func(publisher message.Publisher) (message.Publisher, error) {
		handlers()
		return builder.DecoratePublisher(publisher)
	})
	router.AddSubscriberDecorators(func(subscriber message.Subscriber) (message.Subscriber, error) {
		handlers()
		return builder.DecorateSubscriber(subscriber)
	})
	router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc { return handlers().Middleware(h) })
}

// yieldingRegistry shares metrics with the user's router until their labels differ. From then on, it keeps its metrics apart, and
// the user's registry gathers them without comparing labels.
type yieldingRegistry struct {
	prometheus.Registerer

	mu    sync.Mutex
	apart *prometheus.Registry
}

func (r *yieldingRegistry) Register(c prometheus.Collector) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.apart == nil {
		err := r.Registerer.Register(c)
		if _, shared := errors.AsType[prometheus.AlreadyRegisteredError](err); shared || err == nil {
			return err
		}
		r.apart = prometheus.NewRegistry()
		if err := r.Registerer.Register(unchecked{r.apart}); err != nil {
			return err
		}
	}
	return r.apart.Register(c)
}

// unchecked describes no metrics, so a registry accepts whichever it collects.
type unchecked struct{ prometheus.Collector }

func (unchecked) Describe(chan<- *prometheus.Desc) {}
