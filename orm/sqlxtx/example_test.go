package sqlxtx_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/jmoiron/sqlx"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/orm/sqlxtx"
	"github.com/millrace-go/millrace/outbox"
)

type Payment struct{ Cents int }

var paid = handlers.Event[Payment]{Topic: "payments", Type: "payment.made"}

// The row and its event commit together. In a handler, the same call joins the handler's transaction.
func ExampleJoin() {
	ctx := context.Background()
	pool, publisher := connect()
	defer pool.Close()
	db := sqlx.NewDb(pool, "pgx")

	payment := Payment{Cents: 500}
	err := sqlxtx.Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx *sqlx.Tx) error {
		if _, err := tx.NamedExecContext(ctx, "insert into payments values (:cents)", payment); err != nil {
			return err
		}
		return paid.Publish(ctx, publisher, payment)
	})
	fmt.Println(stored(pool), err)
	// Output: 1 row, 1 event <nil>
}

// The statement runs in the transaction of ctx, which can be a handler's. NamedExec, Get and Select work alike.
func ExampleExec() {
	pool, publisher := connect()
	defer pool.Close()
	db := sqlx.NewDb(pool, "pgx")

	err := outbox.JoinTx(context.Background(), pool, func(ctx context.Context, _ *sql.Tx) error {
		if _, err := sqlxtx.Exec(ctx, db, "insert into payments values ($1)", 500); err != nil {
			return err
		}
		return paid.Publish(ctx, publisher, Payment{Cents: 500})
	})
	fmt.Println(stored(pool), err)
	// Output: 1 row, 1 event <nil>
}

func ExampleHandler() {
	pool, _ := connect()
	defer pool.Close()
	db := sqlx.NewDb(pool, "pgx")

	route := paid.On(sqlxtx.Handler(db, func(ctx context.Context, tx *sqlx.Tx, payment Payment) error {
		_, err := tx.NamedExecContext(ctx, "insert into payments values (:cents)", payment)
		return err
	}))
	fmt.Println(route.Topic) // give the route to a pipeline's Consume
	// Output: payments
}

func ExampleContext() {
	ctx := context.Background()
	pool, publisher := connect()
	defer pool.Close()
	db := sqlx.NewDb(pool, "pgx")

	payment := Payment{Cents: 500}
	tx := db.MustBeginTx(ctx, nil)
	ctx, err := sqlxtx.Context(ctx, tx)
	check(err)
	tx.MustExecContext(ctx, "insert into payments values ($1)", payment.Cents)
	check(paid.Publish(ctx, publisher, payment))
	err = tx.Commit()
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
