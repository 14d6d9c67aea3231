package main

import (
	"context"
	"database/sql"
	"errors"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver for billing's database
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/pipeline"
)

// runShop runs the pipeline of one database, and places the orders of its tenants.
func runShop(ctx context.Context, config pipeline.Config, shard string, orders int) (err error) {
	address := os.Getenv("BILLING_DATABASE_URL")
	if address == "" {
		return errors.New("set BILLING_DATABASE_URL, with a role that has the privileges of a peer")
	}
	billing, err := sql.Open("pgx", address)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, billing.Close()) }()
	// Retention then keeps an event until billing has handled it.
	config.Upkeep.Ledger.Peers = []ledger.Peer{{Name: "billing", DB: billing}}
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, nil)
	if err != nil {
		return err
	}
	if _, err := p.DB().ExecContext(ctx, "create table if not exists orders (tenant text, number int, primary key (tenant, number))"); err != nil {
		return errors.Join(err, p.Close())
	}
	return p.Serve(ctx, func(ctx context.Context) error { return placeAll(ctx, p, shard, orders) })
}

// placeAll places the orders of the shard's tenants. It returns when ctx ends or an order fails.
func placeAll(ctx context.Context, p *pipeline.Pipeline, shard string, orders int) error {
	group, running := errgroup.WithContext(ctx)
	for tenant, home := range homes {
		if home != shard {
			continue
		}
		group.Go(func() error {
			for number := 1; number <= orders && running.Err() == nil; number++ {
				if err := place(running, p, shard, order{tenant, number}); err != nil && running.Err() == nil {
					return err
				}
			}
			return nil
		})
	}
	<-running.Done()
	return group.Wait()
}

// place writes an order with its event, unless an earlier process has.
func place(ctx context.Context, p *pipeline.Pipeline, shard string, o order) error {
	return p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		result, err := tx.ExecContext(ctx, "insert into orders values ($1, $2) on conflict do nothing", o.Tenant, o.Number)
		if err != nil {
			return err
		}
		if inserted, err := result.RowsAffected(); err != nil || inserted == 0 {
			return err
		}
		return placed(shard).Publish(ctx, p.Outbox(), o, event.Tenant(o.Tenant))
	})
}
