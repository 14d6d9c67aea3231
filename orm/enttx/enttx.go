// Package enttx shares transactions between ent and Millrace. Create your one client on a [Driver]:
//
//	driver := enttx.NewDriver(db)
//	client := ent.NewClient(ent.Driver(driver))
//
//	err := enttx.Join(ctx, driver, sql.LevelDefault, func(ctx context.Context) error {
//		// Call client and publish, both with ctx.
//	})
//
// The client then works in the transaction that each call's context carries, such as a handler's. ent does not reveal a transaction of
// client.Tx, so use [Join] to publish events.
//
// In a handler, db must have the database, role and search_path of the consumer's pool. Otherwise each call fails without running.
package enttx

import (
	"context"
	"database/sql"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Join runs fn in the transaction that ctx carries, such as a handler's, or else in a new one on the driver's pool. Events that fn
// publishes with its context commit with the rows that the client writes with that context.
//
// Join follows the rules of [outbox.JoinTx]. In an existing transaction it sets a savepoint, and fails if that transaction is weaker than
// level. It repeats a transaction of its own after a deadlock or a serialization failure, so fn can run more than once.
func Join(ctx context.Context, driver *Driver, level sql.IsolationLevel, fn func(ctx context.Context) error) error {
	return outbox.TxConfig{Isolation: level}.JoinTx(ctx, driver.db, func(ctx context.Context, _ *sql.Tx) error { return fn(ctx) })
}

// Handler adapts a handler that uses ent, for a route of package handlers. Unlike Join, it sets no savepoint.
func Handler[T any](driver *Driver, handle func(context.Context, T) error) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, tx *sql.Tx, value T) error {
		if err := outbox.CheckTx(ctx, driver.db, tx); err != nil {
			return err
		}
		if carried, _ := event.TxFromContext(ctx); carried != tx {
			ctx = event.ContextWithTx(ctx, tx)
		}
		return handle(ctx, value)
	}
}
