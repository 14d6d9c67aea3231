// Package buntx shares transactions between bun and Millrace. It needs only your own *bun.DB:
//
//	err := buntx.Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx bun.Tx) error {
//		// Write through tx, and publish with ctx.
//	})
//
// In a handler, db must have the database, role and search_path of the consumer's pool. Otherwise [Join] and [Handler] fail before they
// call your function. Each bun.Tx has the dialect, the options, the named arguments and the query hooks of db. The hooks see your
// statements, but not the BEGIN and COMMIT that Millrace runs.
package buntx

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/uptrace/bun"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/orm/internal/blank"
	"github.com/millrace-go/millrace/outbox"
)

// Join replaces RunInTx. It runs fn in the transaction that ctx carries, such as a handler's, or else in a new one on db. Events that fn
// publishes with its context commit with its rows. fn must not commit or roll back.
//
// Join follows the rules of [outbox.JoinTx]. In an existing transaction it sets a savepoint, and fails if that transaction is weaker than
// level, which bun's own RunInTx ignores there. It repeats a transaction of its own after a deadlock or a serialization failure, so fn
// can run more than once. That needs a pool of pgx or lib/pq: with bun's pgdriver, Join returns the failure.
func Join(ctx context.Context, db *bun.DB, level sql.IsolationLevel, fn func(ctx context.Context, tx bun.Tx) error) error {
	return outbox.TxConfig{Isolation: level}.JoinTx(ctx, db.DB, func(ctx context.Context, tx *sql.Tx) error {
		own, err := wrap(ctx, db, tx)
		if err != nil {
			return err
		}
		return fn(ctx, own)
	})
}

// Handler adapts a handler that uses bun, for a route of package handlers. Unlike Join, it sets no savepoint.
func Handler[T any](db *bun.DB, handle func(context.Context, bun.Tx, T) error) func(context.Context, *sql.Tx, T) error {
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
func Context(ctx context.Context, tx bun.IDB) (context.Context, error) {
	switch tx := tx.(type) {
	case bun.Tx:
		return event.ContextWithTx(ctx, tx.Tx), nil
	case *bun.Tx:
		return event.ContextWithTx(ctx, tx.Tx), nil
	}
	return nil, fmt.Errorf("buntx: %w: got a %T: pass the argument of RunInTx", event.ErrNoTx, tx)
}

// wrap returns tx with the settings of db. A plain bun.Tx{Tx: tx} would panic.
//
// A bun.Tx points to the DB that began it. Copies of a DB share their pool, so a new DB begins the transaction, and then becomes a copy of db.
func wrap(ctx context.Context, db *bun.DB, tx *sql.Tx) (bun.Tx, error) {
	var twin *bun.DB
	own, err := blank.Begin(func(pool *sql.DB) (bun.Tx, error) {
		twin = bun.NewDB(pool, db.Dialect())
		return twin.BeginTx(ctx, nil)
	})
	if err != nil {
		return bun.Tx{}, fmt.Errorf("buntx: %w", err)
	}
	*twin, own.Tx = *db, tx
	return own, nil
}
