package main

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"time"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pipeline"
)

// runBilling runs one consumer, with one database, for the topics of all the shop's databases.
func runBilling(ctx context.Context, config pipeline.Config) error {
	config.ConsumeOnly = true
	config.Subscriber.SessionTimeout = 10 * time.Second // with ConsumeOnly, a kill costs this time
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, nil)
	if err != nil {
		return err
	}
	if _, err := p.DB().ExecContext(ctx, "create table if not exists invoice (id bigserial primary key, tenant text, number int)"); err != nil {
		return errors.Join(err, p.Close())
	}
	var routes []handlers.Route
	for _, shard := range shards {
		routes = append(routes, placed(shard).On(bill))
	}
	if err := p.Consume("invoices", handlers.ConsumerConfig{}, routes...); err != nil {
		return errors.Join(err, p.Close())
	}
	return p.Serve(ctx, nil)
}

func bill(ctx context.Context, tx *sql.Tx, o order) error {
	_, err := tx.ExecContext(ctx, "insert into invoice (tenant, number) values ($1, $2)", o.Tenant, o.Number)
	return err
}
