// Package gormtx shares transactions between GORM and Millrace. Copy the part that you need.
package gormtx

import (
	"context"
	"database/sql"
	"fmt"

	"gorm.io/gorm"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Handler adapts a handler that uses GORM. Write through its tx: orm itself is outside the transaction, even with WithContext.
func Handler[T any](orm *gorm.DB, handle func(context.Context, *gorm.DB, T) error) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, tx *sql.Tx, value T) error {
		return handle(ctx, session(ctx, orm, tx), value)
	}
}

// poolKey is the context key of the pool on which Join has begun or joined the transaction.
type poolKey struct{}

// Join replaces orm.Transaction in code that a handler may call, also on your own router. It is outbox.JoinTx, so it fails if the
// handler's transaction is weaker than level. GORM's own Transaction ignores its options inside another transaction.
//
// Like Transaction, Join keeps the conditions and scopes of orm, and sets a savepoint if orm is a transaction itself.
// pipelineDB is the pipeline's DB, and orm may have another pool.
func Join(ctx context.Context, pipelineDB *sql.DB, orm *gorm.DB, level sql.IsolationLevel, fn func(context.Context, *gorm.DB) error) error {
	db, err := orm.DB()
	if err != nil {
		return err
	}
	carried, open := event.TxFromContext(ctx)
	if own, ok := sqlTx(orm); ok && own != carried {
		ctx = event.ContextWithTx(ctx, own)
	} else if open && ctx.Value(poolKey{}) != db {
		db = pipelineDB // a handler's transaction belongs to that pool
	}
	ctx = context.WithValue(ctx, poolKey{}, db) // for nested calls
	return outbox.TxConfig{Isolation: level}.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
		return fn(ctx, session(ctx, orm, tx))
	})
}

// session returns orm in tx. The empty Scopes makes orm drop the conditions that a session with NewDB has left behind.
func session(ctx context.Context, orm *gorm.DB, tx *sql.Tx) *gorm.DB {
	own := orm.Scopes().Session(&gorm.Session{Context: ctx}) // without Context, the next line would change orm itself
	own.Statement.ConnPool = tx
	return own
}

// Context returns a context in which events are written in tx. It returns event.ErrNoTx for a pool.
func Context(ctx context.Context, tx *gorm.DB) (context.Context, error) {
	if inner, ok := sqlTx(tx); ok {
		return event.ContextWithTx(ctx, inner), nil
	}
	return nil, fmt.Errorf("%w: GORM uses a %T: pass the argument of Transaction", event.ErrNoTx, tx.Statement.ConnPool)
}

func sqlTx(orm *gorm.DB) (*sql.Tx, bool) {
	var conn any = orm.Statement.ConnPool
	if prepared, ok := conn.(*gorm.PreparedStmtTX); ok {
		conn = prepared.Tx
	}
	tx, ok := conn.(*sql.Tx)
	return tx, ok
}
