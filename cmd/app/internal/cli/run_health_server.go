package cli

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/net/netutil"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/status/setup"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/metrics"
	"github.com/millrace-go/millrace/outbox"
)

// maxConnections limits how many clients are served at once. Further clients wait to be accepted. The server's timeouts disconnect
// slow clients, so a place is free within seconds.
const maxConnections = 512

// server serves health and metrics.
type server struct {
	http     *http.Server
	listener net.Listener
	ended    chan struct{} // closed when the server has stopped
	err      error         // why the server stopped
}

func serve(ctx context.Context, address string, handler http.Handler) (*server, error) {
	var config net.ListenConfig
	listener, err := config.Listen(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("listen: %w (choose another with --listen)", err)
	}
	s := &server{
		http: &http.Server{
			Handler: http.MaxBytesHandler(handler, 1<<20), ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second,
			WriteTimeout: 15 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
		},
		listener: listener,
		ended:    make(chan struct{}),
	}
	go func() {
		defer close(s.ended)
		s.err = s.http.Serve(netutil.LimitListener(listener, maxConnections))
	}()
	return s, nil
}

func (s *server) address() string { return s.listener.Addr().String() }

// close waits for running requests, but not for slow clients. It returns an error if the server had already stopped by itself.
func (s *server) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	err := s.http.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = s.http.Close()
	}
	<-s.ended
	if !errors.Is(s.err, http.ErrServerClosed) {
		err = errors.Join(err, fmt.Errorf("health and metrics stopped unexpectedly: %w", s.err))
	}
	return err
}

const (
	// probeTimeout limits how long a readiness or metrics request waits for PostgreSQL and Kafka.
	probeTimeout = 2 * time.Second

	// readinessAge is how long an answer to /readyz is reused, so that many probes cause only one query.
	readinessAge = 250 * time.Millisecond
)

//go:embed sql/run_troubles.sql
var troublesSQL string

// relayHealth serves the health endpoints of a relay.
type relayHealth struct {
	db       *sql.DB
	schema   string
	troubles string
	setup    *setup.Check
	sends    func() error
	client   *kgo.Client // a separate client, because the relay's client is busy during trouble; nil without Kafka
	running  <-chan struct{}
	stats    func() outbox.Stats
	ending   atomic.Bool
	registry *prometheus.Registry

	mu    sync.Mutex
	last  readiness
	asked time.Time
}

// readiness holds the state of each part of the relay.
type readiness struct {
	parts []part
}

// part is one dependency or condition that /readyz reports.
type part struct {
	name   string
	state  string // "ok" or what is wrong
	down   bool   // nothing can be relayed
	uneasy bool   // some events can still be relayed
}

func newHealth(
	db *sql.DB, schema string, toLog bool, relay *forwarder.Forwarder, logger watermill.LoggerAdapter, more ...prometheus.Collector,
) (*relayHealth, error) {
	registry, err := newRegistry(db, schema, relay, more...)
	if err != nil {
		return nil, err
	}
	return &relayHealth{
		db: db, schema: schema, troubles: postgres.Statement(troublesSQL, schema), sends: func() error { return nil },
		running: relay.Running(), stats: relay.Stats, registry: registry,
		setup: setup.NewCheck(db, schema, func() setup.Uses { return setup.Uses{Relay: true, Log: toLog} }, logger),
	}, nil
}

// stopping makes /readyz fail while the server still answers.
func (h *relayHealth) stopping() { h.ending.Store(true) }

func (h *relayHealth) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) {
		if h.stats().Alive {
			answer(w, http.StatusOK, "ok\n")
			return
		}
		answer(w, http.StatusServiceUnavailable, "the relay's loop does not move\n")
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		ready, text := h.ready(r.Context()).describe()
		status := http.StatusOK
		if !ready {
			status = http.StatusServiceUnavailable
		}
		answer(w, status, text)
	})
	mux.Handle("GET /metrics", promhttp.HandlerFor(h.registry, promhttp.HandlerOpts{
		ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: 4, Timeout: 10 * time.Second,
	}))
	return mux
}

func (h *relayHealth) ready(ctx context.Context) readiness {
	select {
	case <-h.running:
	default:
		return readiness{[]part{{name: "relay", state: "starting", down: true}}}
	}
	if h.ending.Load() {
		return readiness{[]part{{name: "relay", state: "stopping", down: true}}}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.asked) > readinessAge {
		// Other clients get this answer too, so the query continues if this client disconnects.
		h.last = h.ask(context.WithoutCancel(ctx))
		h.asked = time.Now()
	}
	return h.last
}

// ask finds out how ready the relay is.
func (h *relayHealth) ask(ctx context.Context) (r readiness) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var brokerErr error
	var pinging sync.WaitGroup
	if h.client != nil {
		pinging.Go(func() { brokerErr = ask.Ping(ctx, h.client) })
	}
	answers := r.addDatabase(ctx, h.db, h.schema)
	var held int
	var quarantined bool
	unknown := !answers || h.setup.Ask(ctx, h.db) != nil || postgres.QueryRow(ctx, h.db, h.troubles).Scan(&held, &quarantined) != nil
	pinging.Wait()
	stats := h.stats()

	if fault := h.setup.Fault(); fault != nil {
		r.add("set-up", fault.Error(), true, true)
	}
	if h.client != nil {
		r.add("kafka", "Kafka is unreachable", brokerErr != nil, true)
	}
	r.add("relay", "the relay has no lease", !stats.Registered && !stats.StandsBy, true)
	if err := h.sends(); err != nil && brokerErr == nil { // a ping needs any broker, a send needs the partition's leader
		r.add("sends", strings.ReplaceAll(err.Error(), "\n", "; "), true, stats.Acknowledged == 0)
	}
	if answers && (unknown || stats.DatabaseFails) {
		r.add("statements", "they fail or time out", true, false)
	}
	if stats.Listens {
		r.add("wake-up", "the connection for wake-ups is lost, polling", !stats.Connected, false)
	}
	if !unknown {
		r.add("topics", fmt.Sprintf("%d held", held), held > 0, false)
		r.add("events", "some are quarantined", quarantined, false)
	}
	return r
}

// addDatabase records the state of PostgreSQL and of Millrace's own rows. It reports whether PostgreSQL answers.
func (r *readiness) addDatabase(ctx context.Context, db *sql.DB, schema string) bool {
	answers := postgres.Ping(ctx, db) == nil
	r.add("postgresql", "PostgreSQL is unreachable", !answers, true)
	if !answers {
		return false
	}
	if emptied, ok := errors.AsType[*postgres.EmptiedError](postgres.CheckRows(ctx, db, schema)); ok {
		r.add("tables", emptied.Error(), true, emptied.StopsRelays())
	}
	return true
}

// add records the state of a part. If down is true, trouble in this part stops all relaying. Otherwise it only degrades the relay.
func (r *readiness) add(name, trouble string, troubled, down bool) {
	p := part{name: name, state: "ok"}
	if troubled {
		p.state, p.down, p.uneasy = trouble, down, !down
	}
	r.parts = append(r.parts, p)
}

// describe reports whether the relay is ready, with one line for each part.
func (r readiness) describe() (ready bool, text string) {
	var down, uneasy []string
	var lines strings.Builder
	for _, p := range r.parts {
		fmt.Fprintf(&lines, "%s: %s\n", p.name, p.state)
		switch {
		case p.down:
			down = append(down, p.state)
		case p.uneasy:
			uneasy = append(uneasy, p.name+": "+p.state)
		}
	}
	switch {
	case len(down) > 0:
		return false, "not ready: " + strings.Join(down, ", ") + "\n" + lines.String()
	case len(uneasy) > 0:
		return true, "degraded: " + strings.Join(uneasy, ", ") + "\n" + lines.String()
	}
	return true, "ok\n" + lines.String()
}

func answer(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write([]byte(text)) // a client that disconnected needs no answer
}

// newRegistry returns the metrics that a relay serves at /metrics.
func newRegistry(db *sql.DB, schema string, relay *forwarder.Forwarder, more ...prometheus.Collector) (*prometheus.Registry, error) {
	outbox, err := metrics.NewOutboxCollector(db, metrics.OutboxConfig{Schema: schema, Timeout: probeTimeout})
	if err != nil {
		return nil, err
	}
	inbox, err := metrics.NewInboxCollector(db, metrics.InboxConfig{Schema: schema, Timeout: probeTimeout})
	if err != nil {
		return nil, err
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		metrics.NewRelayCollector(relay.Stats), outbox, inbox,
	)
	registry.MustRegister(more...)
	return registry, nil
}
