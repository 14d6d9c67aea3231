// Command service is a consumer with everything that a deployment needs: probes, metrics and a clean shutdown. Other processes
// relay its events. docker-compose.yml and deploy/kubernetes start it.
//
// It reads DATABASE_URL or DATABASE_URL_FILE, KAFKA_BROKERS and LISTEN. With --orders, it also writes example orders.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"flag"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmetrics "github.com/ThreeDotsLabs/watermill/components/metrics"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/metrics"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

func main() {
	orders := flag.Bool("orders", false, "write about 20 example orders a second")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *orders); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, orders bool) error {
	brokers := os.Getenv("KAFKA_BROKERS")
	if brokers == "" {
		return errors.New("set KAFKA_BROKERS to host:port,host:port")
	}
	db, err := openDatabase()
	if err != nil {
		return err
	}
	defer db.Close()
	logger, registry := watermill.NewSlogLogger(nil), prometheus.NewRegistry()
	p, err := newPipeline(db, strings.Split(brokers, ","), registry, logger)
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", cmp.Or(os.Getenv("LISTEN"), "127.0.0.1:8481"))
	if err != nil {
		return err
	}
	logger.Info("Service starts", watermill.LogFields{"listen": listener.Addr().String()})

	group, ctx := errgroup.WithContext(ctx)
	server := &http.Server{Handler: endpoints(ctx, db, p, registry), ReadHeaderTimeout: 5 * time.Second}
	group.Go(func() error {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	// The probes answer until the last handler has finished.
	group.Go(func() error { return errors.Join(p.Run(ctx), server.Close()) })
	if orders {
		writeOrders(ctx, db, p.Outbox(), logger)
	}
	return group.Wait()
}

func openDatabase() (*sql.DB, error) {
	address := os.Getenv("DATABASE_URL")
	if file := os.Getenv("DATABASE_URL_FILE"); file != "" {
		content, err := os.ReadFile(file) //nolint:gosec // the operator names it
		if err != nil {
			return nil, err
		}
		address = strings.TrimSpace(string(content))
	}
	if address == "" {
		return nil, errors.New("set DATABASE_URL or DATABASE_URL_FILE")
	}
	connector, err := outbox.NewConnector(outbox.ConnectorConfig{URL: address})
	if err != nil {
		return nil, err
	}
	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(18)
	db.SetMaxIdleConns(18)
	return db, nil
}

func newPipeline(db *sql.DB, brokers []string, registry *prometheus.Registry, logger watermill.LoggerAdapter) (*pipeline.Pipeline, error) {
	consumers := metrics.NewConsumerCollector()
	subscribers, err := metrics.NewSubscriberCollector(metrics.SubscriberConfig{})
	if err != nil {
		return nil, err
	}
	registry.MustRegister(consumers, subscribers)
	config := pipeline.Config{
		Brokers: brokers, ConsumeOnly: true, Park: middleware.Park{MaxRounds: 10},

		OnApplied: consumers.Applied, OnDuplicate: consumers.Duplicate, OnMismatched: consumers.Mismatched,
		OnRetried: consumers.Retried, OnDisposed: consumers.Disposed, OnLost: subscribers.Lost,
	}
	config.Subscriber.MetadataMaxAge = time.Second // find the created topic soon
	p, err := pipeline.New(db, config, logger)
	if err != nil {
		return nil, err
	}
	wmetrics.NewPrometheusMetricsBuilder(registry, "", "").AddPrometheusRouterMetrics(p.Router())
	if err := p.HandleWithEvents("billing", ordersTopic, invoicesTopic, handlers.JSONWithEvents(bill)); err != nil {
		return nil, err
	}
	return p, subscribers.Add("billing", p.ConsumerStats()["billing"])
}

// endpoints does not use Pipeline.Health for readiness. One stuck partition would then block the rollout that repairs it.
func endpoints(running context.Context, db *sql.DB, p *pipeline.Pipeline, registry *prometheus.Registry) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
		defer cancel()
		switch {
		case running.Err() != nil || !p.Router().IsRunning():
			http.Error(w, "starting or stopping", http.StatusServiceUnavailable)
		case db.PingContext(ctx) != nil:
			http.Error(w, "PostgreSQL is unreachable", http.StatusServiceUnavailable)
		}
	})
	return mux
}
