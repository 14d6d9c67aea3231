// Package gormtx shares transactions between GORM and Millrace. Copy the function that you need.
package gormtx

import (
	"context"
	"database/sql"
	"fmt"

	"gorm.io/gorm"

	"github.com/millrace-go/millrace/event"
)

// Handler adapts a handler that uses GORM. Write through its tx: orm itself is outside the transaction, even with WithContext.
func Handler[T any](orm *gorm.DB, handle func(context.Context, *gorm.DB, T) error) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, tx *sql.Tx, value T) error {
		session := orm.Session(&gorm.Session{NewDB: true, Context: ctx}) // without Context, the next line would change orm itself
		session.Statement.ConnPool = tx
		return handle(ctx, session, value)
	}
}

// Context returns a context in which events are written in tx. It returns event.ErrNoTx for a pool.
func Context(ctx context.Context, tx *gorm.DB) (context.Context, error) {
	var conn any = tx.Statement.ConnPool
	if prepared, ok := conn.(*gorm.PreparedStmtTX); ok {
		conn = prepared.Tx
	}
	if inner, ok := conn.(*sql.Tx); ok {
		return event.ContextWithTx(ctx, inner), nil
	}
	return nil, fmt.Errorf("%w: GORM uses a %T: pass the argument of Transaction", event.ErrNoTx, conn)
}
