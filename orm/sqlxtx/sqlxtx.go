// Package sqlxtx shares transactions between sqlx and Millrace. It needs only your own *sqlx.DB:
//
//	err := sqlxtx.Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx *sqlx.Tx) error {
//		// Write through tx, and publish with ctx.
//	})
//
// In a handler, db must have the database, role and search_path of the consumer's pool. Otherwise [Join] and [Handler] fail before they
// call your function. Each *sqlx.Tx has the driver name, the mapper and the Unsafe setting of db.
package sqlxtx

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/jmoiron/sqlx"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/orm/internal/blank"
	"github.com/millrace-go/millrace/outbox"
)

// Join runs fn in the transaction that ctx carries, such as a handler's, or else in a new one on db. Events that fn publishes with its
// context commit with its rows. fn must not commit or roll back.
//
// Join follows the rules of [outbox.JoinTx]. In an existing transaction it sets a savepoint, and fails if that transaction is weaker than
// level. It repeats a transaction of its own after a deadlock or a serialization failure, so fn can run more than once.
func Join(ctx context.Context, db *sqlx.DB, level sql.IsolationLevel, fn func(ctx context.Context, tx *sqlx.Tx) error) error {
	return outbox.TxConfig{Isolation: level}.JoinTx(ctx, db.DB, func(ctx context.Context, tx *sql.Tx) error {
		own, err := wrap(ctx, db, tx)
		if err != nil {
			return err
		}
		return fn(ctx, own)
	})
}

// Handler adapts a handler that uses sqlx, for a route of package handlers. Unlike Join, it sets no savepoint.
func Handler[T any](db *sqlx.DB, handle func(context.Context, *sqlx.Tx, T) error) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, tx *sql.Tx, value T) error {
		if err := outbox.CheckTx(ctx, db.DB, tx); err != nil {
			return err
		}
		own, err := wrap(ctx, db, tx)
		if err != nil {
			return err
		}
		return handle(ctx, own, value)
	}
}

// Context returns a context in which events are written in tx, a transaction that you began yourself. For a pool, it returns
// [event.ErrNoTx].
func Context(ctx context.Context, tx sqlx.ExtContext) (context.Context, error) {
	if tx, ok := tx.(*sqlx.Tx); ok {
		return event.ContextWithTx(ctx, tx.Tx), nil
	}
	return nil, fmt.Errorf("sqlxtx: %w: got a %T: pass the result of BeginTxx", event.ErrNoTx, tx)
}

// wrap returns tx with the settings of db. A plain &sqlx.Tx{Tx: tx} could not run NamedExec.
func wrap(ctx context.Context, db *sqlx.DB, tx *sql.Tx) (*sqlx.Tx, error) {
	own, err := blank.Begin(func(pool *sql.DB) (*sqlx.Tx, error) {
		twin := *db
		twin.DB = pool
		return twin.BeginTxx(ctx, nil)
	})
	if err != nil {
		return nil, fmt.Errorf("sqlxtx: %w", err)
	}
	own.Tx = tx
	return own, nil
}
