package otel_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"io"
	"os"
	"testing"
	"time"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/otel"
	"github.com/millrace-go/millrace/pipeline"
)

func TestMain(m *testing.M) {
	if dsn := os.Getenv("DOOMED_RELAY_DATABASE"); dsn != "" {
		doomedRelay(dsn, os.Args[1:])
		return
	}
	testkit.WithExamples(m, "orders").Run()
}

// doomedRelay relays until its first span ends. That is after the broker's acknowledgement and before the receipt.
func doomedRelay(dsn string, brokers []string) {
	db, err := sql.Open("postgres", dsn)
	check(err)
	provider := sdktrace.NewTracerProvider(sdktrace.WithSyncer(lastSpan{}))
	config := pipeline.Config{Brokers: brokers, Tracer: otel.NewTracer(otel.Config{TracerProvider: provider})}
	config.Forwarder.Outbox.Lease = 500 * time.Millisecond
	p, err := pipeline.New(db, config, nil)
	check(err)
	go func() { check(p.Run(context.Background())) }()
	_, err = io.Copy(io.Discard, os.Stdin) // ends with the test's process
	check(err)
}

// lastSpan prints the first acknowledged send and then blocks.
type lastSpan struct{ sdktrace.SpanExporter }

func (lastSpan) ExportSpans(_ context.Context, spans []sdktrace.ReadOnlySpan) error {
	if s := flatten(spans[0]); s.Attributes["messaging.kafka.offset"] != "" {
		check(json.NewEncoder(os.Stdout).Encode(s))
		select {}
	}
	return nil
}
