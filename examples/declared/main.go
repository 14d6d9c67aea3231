// Command declared is a new service, which declares its event and needs no router. It writes one event and handles it, and runs
// until you press Ctrl-C. Run it under "millrace dev", or create the topics deposits and deposits.dlq first.
package main

import (
	"context"
	"database/sql"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pipeline"
)

type deposit struct {
	Account string
	Cents   int
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	config := pipeline.Config{Brokers: []string{os.Getenv("KAFKA_BROKER")}, Migrate: true}
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, nil)
	check(err)
	_, err = p.DB().ExecContext(ctx, "create table if not exists entry (account text, cents int)")
	check(err)
	serve(ctx, p)
}

var deposited = handlers.Event[deposit]{Topic: "deposits", Type: "account.deposited",
	Aggregate: "account", AggregateID: func(d deposit) string { return d.Account }}

func serve(ctx context.Context, p *pipeline.Pipeline) {
	check(p.Consume("bookkeeping", handlers.ConsumerConfig{}, deposited.On(book)))
	check(p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error { // your rows and the event commit together
		return deposited.Publish(ctx, p.Outbox(), deposit{Account: "ann", Cents: 500})
	}))

	check(p.Serve(ctx, nil)) // instead of nil, you can pass a function that runs your servers
}

func book(ctx context.Context, tx *sql.Tx, d deposit) error { // commits once for each event
	log.Printf("booking %d cents", d.Cents)
	_, err := tx.ExecContext(ctx, "insert into entry values ($1, $2)", d.Account, d.Cents)
	return err
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
