package buntx_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/orm/buntx"
	"github.com/millrace-go/millrace/outbox"
)

type Payment struct{ Cents int }

var paid = handlers.Event[Payment]{Topic: "payments", Type: "payment.made"}

// The row and its event commit together. In a handler, the same call joins the handler's transaction.
func ExampleJoin() {
	ctx := context.Background()
	pool, publisher := connect()
	defer pool.Close()
	db := bun.NewDB(pool, pgdialect.New())

	payment := Payment{Cents: 500}
	err := buntx.Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx bun.Tx) error {
		if _, err := tx.NewInsert().Model(&payment).Exec(ctx); err != nil {
			return err
		}
		return paid.Publish(ctx, publisher, payment)
	})
	fmt.Println(stored(pool), err)
	// Output: 1 row, 1 event <nil>
}

func ExampleHandler() {
	pool, _ := connect()
	defer pool.Close()
	db := bun.NewDB(pool, pgdialect.New())

	route := paid.On(buntx.Handler(db, func(ctx context.Context, tx bun.Tx, payment Payment) error {
		_, err := tx.NewInsert().Model(&payment).Exec(ctx)
		return err
	}))
	fmt.Println(route.Topic) // give the route to a pipeline's Consume
	// Output: payments
}

func ExampleContext() {
	ctx := context.Background()
	pool, publisher := connect()
	defer pool.Close()
	db := bun.NewDB(pool, pgdialect.New())

	payment := Payment{Cents: 500}
	err := db.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
		ctx, err := buntx.Context(ctx, tx)
		if err != nil {
			return err
		}
		if _, err := tx.NewInsert().Model(&payment).Exec(ctx); err != nil {
			return err
		}
		return paid.Publish(ctx, publisher, payment)
	})
	fmt.Println(stored(pool), err)
	// Output: 1 row, 1 event <nil>
}

// connect returns a pool on a database without payments, and a publisher like a pipeline's Outbox.
func connect() (*sql.DB, *outbox.ContextPublisher) {
	pool, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	check(err)
	_, err = pool.Exec("drop table if exists payments; create table payments (cents integer, at timestamptz default now())")
	check(err)
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	check(err)
	return pool, publisher
}

// stored counts the payments, and the events that were written since the first.
func stored(pool *sql.DB) string {
	var rows, events int
	check(pool.QueryRow("select (select count(*) from payments), count(*) from millrace.outbox where created_at >= (select min(at) from payments)").Scan(&rows, &events))
	return fmt.Sprintf("%d row, %d event", rows, events)
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
