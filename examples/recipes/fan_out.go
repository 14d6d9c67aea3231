package recipes

import (
	"context"
	"database/sql"
	"errors"
	"strconv"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
)

// FeeTables has the accounts, and a row for each fee that they were charged.
const FeeTables = `
	create table account (id bigint primary key check (id > 0));
	create table fee (account bigint not null, day timestamptz not null)`

// page stands for the next accounts whose id is above After.
type page struct {
	Day   time.Time
	After int64
}

type fee struct {
	Day     time.Time
	Account int64
}

var (
	pageDue = handlers.Event[page]{Topic: "fee-pages", Type: "fee.page-due"}
	feeDue  = handlers.Event[fee]{
		Topic: "fees", Type: "fee.due",
		Aggregate: "account", AggregateID: func(f fee) string { return strconv.FormatInt(f.Account, 10) },
	}
)

// RegisterFees charges every account once a day. A pageSize of 500 keeps each transaction short.
func RegisterFees(r handlers.Registrar, pageSize int) error {
	if pageSize < 1 {
		return errors.New("recipes: pageSize must be at least 1")
	}
	fanOut := func(ctx context.Context, tx *sql.Tx, p page) error {
		const next = "select array(select id from account where id > $1 order by id limit $2)"
		var accounts pq.Int64Array
		if err := tx.QueryRowContext(ctx, next, p.After, pageSize).Scan(&accounts); err != nil || len(accounts) == 0 {
			return err
		}
		for _, id := range accounts {
			if err := feeDue.Publish(ctx, r.Outbox(), fee{Day: p.Day, Account: id}); err != nil {
				return err
			}
		}
		return pageDue.Publish(ctx, r.Outbox(), page{Day: p.Day, After: accounts[len(accounts)-1]})
	}
	return errors.Join(
		pageDue.Every(r, "fees", "@daily", "UTC", func(at time.Time) page { return page{Day: at} }),
		r.Consume("fee-pages", handlers.ConsumerConfig{}, pageDue.On(fanOut)),
		r.Consume("fees", handlers.ConsumerConfig{Batch: 60}, feeDue.On(charge)),
	)
}

func charge(ctx context.Context, _ *sql.Tx, f fee) error {
	return event.QueueInsert(ctx, "insert into fee (account, day) values ($1, $2)", f.Account, f.Day)
}
