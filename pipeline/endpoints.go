package pipeline

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/millrace-go/millrace/internal/status/ledgermetrics"
	"github.com/millrace-go/millrace/metrics"
)

// Endpoints returns the metrics and probes of a service. Call it once, before Run, and serve it on a port that is not public.
//
//	GET /metrics  all metrics of this pipeline, for Prometheus
//	GET /livez    200 while the process answers
//	GET /readyz   200 while the pipeline and the handlers of Subscriber run, and PostgreSQL answers; a full pool may last 30 s.
//	              503 with the remedy while the database lacks a migration or a privilege without which events stop.
//	              503 while a Transport's Ping fails, or one of its subscriptions is down
//
// The metrics go into your registerer. If that is a registry, such as prometheus.DefaultRegisterer, /metrics serves all of it. With nil,
// or with a registerer that cannot be read, such as a result of prometheus.WrapRegistererWith, /metrics serves the pipeline's metrics
// and those of Go and of the process. It does not add that wrapper's labels or prefix.
//
// /readyz does not call [Pipeline.Health]. If it did, one stuck partition would make the service unready, and block the rollout of the
// fix.
func (p *Pipeline) Endpoints(registerer prometheus.Registerer) (http.Handler, error) {
	registerer, served := withGatherer(registerer)
	if err := p.register(registerer); err != nil {
		return nil, fmt.Errorf("pipeline: endpoints: %w", err)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(served, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) })
	mux.HandleFunc("GET /readyz", p.ready)
	return mux, nil
}

func (p *Pipeline) register(registry prometheus.Registerer) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.subscriberMetrics.Load() != nil {
		return errors.New("it was called before: serve its first result")
	}
	consumers := metrics.NewConsumerCollector()
	if err := p.router.Observe(consumers); err != nil {
		return errors.Unwrap(err)
	}
	subscribers, err := metrics.NewSubscriberCollector(metrics.SubscriberConfig{})
	for name, subscriber := range p.consumers {
		err = errors.Join(err, subscribers.Add(name, subscriber.Stats))
	}
	p.subscriberMetrics.Store(subscribers)
	shared, sharedErr := p.sharedCollectors()
	if err := errors.Join(err, sharedErr); err != nil {
		return err
	}
	for _, collector := range append(shared, consumers, subscribers) {
		if err := registry.Register(collector); err != nil {
			return err
		}
	}
	addRouterMetrics(registry, p.Router())
	return nil
}

// sharedCollectors returns the collectors of the broker, and those of relay and upkeep if this process runs them. The caller holds mu.
func (p *Pipeline) sharedCollectors() (all []prometheus.Collector, err error) {
	if all, err = p.broker.collectors(); err != nil {
		return nil, err
	}
	if p.config.Upkeep.Mode == UpkeepOn {
		all = append(all, metrics.NewRetentionCollector(p.retentionStats), ledgermetrics.NewCollector(p.reconciliationStats, nil))
	}
	if p.config.ConsumeOnly {
		return all, nil
	}
	outbox, outboxErr := metrics.NewOutboxCollector(p.db, metrics.OutboxConfig{Schema: p.config.Schema})
	inbox, inboxErr := metrics.NewInboxCollector(p.db, metrics.InboxConfig{Schema: p.config.Schema})
	if err := errors.Join(outboxErr, inboxErr); err != nil {
		return nil, err
	}
	return append(all, metrics.NewRelayCollector(p.RelayStats), outbox, inbox), nil
}

func (p *Pipeline) ready(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), healthTimeout)
	defer cancel()
	if !p.Router().IsRunning() || p.stopping.Load() {
		http.Error(w, errors.Join(errors.New("starting or stopping"), p.setup.Fault()).Error(), http.StatusServiceUnavailable)
		return
	}
	if err := p.subscribersHealth(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	pinged := make(chan error, 1)
	go func() { pinged <- p.broker.ping(ctx) }()
	full, err := p.probe.Ask(ctx, p.db, func(ctx context.Context, conn *sql.Conn) error { return p.setup.Ask(ctx, conn) })
	unreachable := <-pinged != nil
	switch fault := p.setup.Fault(); {
	case fault != nil && err == nil:
		http.Error(w, fault.Error(), http.StatusServiceUnavailable)
	case unreachable && err == nil: // the errors of a broker's client may have its password, so only the log gets them
		http.Error(w, "the broker is unreachable: the log has the cause", http.StatusServiceUnavailable)
	case !p.broker.subscribed() && err == nil:
		http.Error(w, "a subscription to the broker is down: the log has the cause", http.StatusServiceUnavailable)
	case full && err == nil:
		http.Error(w, "ready, but the pool is full", http.StatusOK)
	case full:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case err != nil:
		http.Error(w, "PostgreSQL is unreachable", http.StatusServiceUnavailable)
	}
}
