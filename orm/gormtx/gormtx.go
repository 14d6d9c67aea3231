// Package gormtx shares transactions between GORM and Millrace. It needs only your own *gorm.DB:
//
//	err := gormtx.Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx *gorm.DB) error {
//		// Write through tx, and publish with ctx.
//	})
//
// In a handler, db must have the database, role and search_path of the consumer's pool. Otherwise [Join] and [Handler] fail before they
// call your function. Each tx has the conditions, scopes and callbacks of db. db itself stays outside the transaction, even with WithContext.
package gormtx

import (
	"context"
	"database/sql"
	"fmt"

	"gorm.io/gorm"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Join replaces Transaction. It runs fn in db if that is a transaction, or else in the transaction that ctx carries, such as a handler's,
// or else in a new one. Events that fn publishes with its context commit with its rows. fn must not commit or roll back.
//
// Join follows the rules of [outbox.JoinTx]. In an existing transaction it sets a savepoint, and fails if that transaction is weaker than
// level, which GORM's own Transaction ignores there. It repeats a transaction of its own after a deadlock or a serialization failure, so
// fn can run more than once.
func Join(ctx context.Context, db *gorm.DB, level sql.IsolationLevel, fn func(ctx context.Context, tx *gorm.DB) error) error {
	pool, err := poolOf(db)
	if err != nil {
		return err
	}
	if own, ok := sqlTx(db); ok {
		ctx = carrying(ctx, own)
	}
	return outbox.TxConfig{Isolation: level}.JoinTx(ctx, pool, func(ctx context.Context, tx *sql.Tx) error {
		return fn(ctx, session(ctx, db, tx))
	})
}

// Handler adapts a handler that uses GORM, for a route of package handlers. Unlike Join, it sets no savepoint.
func Handler[T any](db *gorm.DB, handle func(context.Context, *gorm.DB, T) error) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, tx *sql.Tx, value T) error {
		pool, err := poolOf(db)
		if err != nil {
			return err
		}
		if err := outbox.CheckTx(ctx, pool, tx); err != nil {
			return err
		}
		return handle(ctx, session(ctx, db, tx), value)
	}
}

// Context returns a context in which events are written in tx, a transaction that you began yourself. For a pool, it returns
// [event.ErrNoTx].
func Context(ctx context.Context, tx *gorm.DB) (context.Context, error) {
	if own, ok := sqlTx(tx); ok {
		return carrying(ctx, own), nil
	}
	return nil, fmt.Errorf("gormtx: %w: GORM uses a %T: pass the argument of Transaction", event.ErrNoTx, tx.Statement.ConnPool)
}

// carrying leaves ctx as it is if it carries tx, because a handler's context knows more about its transaction.
func carrying(ctx context.Context, tx *sql.Tx) context.Context {
	if carried, _ := event.TxFromContext(ctx); carried == tx {
		return ctx
	}
	return event.ContextWithTx(ctx, tx)
}

// poolOf returns the pool of db, or that of its transaction. It also returns an error that db has collected, as Transaction does.
func poolOf(db *gorm.DB) (*sql.DB, error) {
	if db.Error != nil {
		return nil, db.Error
	}
	pool, err := db.DB()
	if err != nil {
		return nil, fmt.Errorf("gormtx: GORM uses a %T: open it on a *sql.DB: %w", db.Statement.ConnPool, err)
	}
	return pool, nil
}

// session returns db in tx. The empty Scopes makes db drop the conditions that a session with NewDB has left behind.
func session(ctx context.Context, db *gorm.DB, tx *sql.Tx) *gorm.DB {
	own := db.Scopes().Session(&gorm.Session{Context: ctx}) // without Context, the next line would change db itself
	own.Statement.ConnPool = tx
	return own
}

func sqlTx(db *gorm.DB) (*sql.Tx, bool) {
	var conn any = db.Statement.ConnPool
	if prepared, ok := conn.(*gorm.PreparedStmtTX); ok {
		conn = prepared.Tx
	}
	tx, ok := conn.(*sql.Tx)
	return tx, ok
}
