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

func run() (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{Brokers: []string{os.Getenv("KAFKA_BROKER")}}, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.Close()) }()
	if _, err := p.DB().ExecContext(ctx, tables); err != nil {
		return err
	}
	s := shop{db: p.DB(), outbox: p.Outbox(), patience: time.Minute}
	if err := s.consume(p); err != nil {
		return err
	}

	server := &http.Server{Addr: "127.0.0.1:8080", Handler: s.routes(), ReadTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() {
		served <- server.ListenAndServe()
		stop()
	}()
	err = errors.Join(p.Run(ctx), server.Close()) // a client repeats a request that is cut off
	if why := <-served; !errors.Is(why, http.ErrServerClosed) {
		return errors.Join(err, why)
	}
	return err
}
