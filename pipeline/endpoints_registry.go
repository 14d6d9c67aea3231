package pipeline

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// withGatherer returns where Endpoints registers its metrics, and what /metrics serves.
func withGatherer(given prometheus.Registerer) (prometheus.Registerer, prometheus.Gatherer) {
	if registry, ok := given.(*prometheus.Registry); ok && registry == nil {
		given = nil
	}
	if gatherer, ok := given.(prometheus.Gatherer); ok {
		return given, gatherer
	}
	own := prometheus.NewRegistry()
	own.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	if given == nil {
		return own, own
	}
	return mirrored{given, own}, own
}

// mirrored also registers each collector in a registry that can be read. Only its Register is called.
type mirrored struct {
	prometheus.Registerer
	mirror *prometheus.Registry
}

func (m mirrored) Register(c prometheus.Collector) error {
	err := m.Registerer.Register(c)
	if shared, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		c = shared.ExistingCollector // Watermill counts with that one
	} else if err != nil {
		return err
	}
	// After an AlreadyRegisteredError, the caller needs that error to find the collector, and the mirror may have it already.
	if failed := m.mirror.Register(c); err == nil {
		return failed
	}
	return err
}
