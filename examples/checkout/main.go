// Command checkout is a shop whose orders expire unless they are paid within a minute. Try it with:
//
//	millrace dev -- go run ./examples/checkout
//	curl -i -H 'Idempotency-Key: order-1' -d item=tea localhost:8080/orders
//	curl -i -X POST localhost:8080/orders/order-1/payment
package main

import (
	"context"
	_ "embed"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/millrace-go/millrace/pipeline"
)

//go:embed tables.sql
var tables string

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	config := pipeline.Config{Brokers: []string{os.Getenv("KAFKA_BROKER")}, CloseTimeout: 5 * time.Second}
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, nil)
	if err != nil {
		return err
	}
	if _, err := p.DB().ExecContext(ctx, tables); err != nil {
		return errors.Join(err, p.Close())
	}
	s := shop{db: p.DB(), outbox: p.Outbox(), patience: time.Minute}
	if err := s.consume(p); err != nil {
		return errors.Join(err, p.Close())
	}

	server := &http.Server{Addr: "127.0.0.1:8080", Handler: s.routes(), ReadTimeout: 10 * time.Second}
	return p.Serve(ctx, func(ctx context.Context) error { return serve(ctx, server) })
}

// serve answers requests until ctx ends, and then waits for the running ones.
func serve(ctx context.Context, server *http.Server) error {
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	var err error
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	limited, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return errors.Join(err, server.Shutdown(limited))
}
