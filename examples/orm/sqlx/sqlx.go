// Package sqlxtx shares transactions between sqlx and Millrace. Copy the part that you need.
package sqlxtx

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/jmoiron/sqlx"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Template has the settings of a pool's transactions. sqlx lets no other package set them, and &sqlx.Tx{Tx: tx} cannot run NamedExec.
type Template struct {
	db, pipelineDB *sql.DB
	ended          sqlx.Tx
}

// NewTemplate begins and ends one transaction. Call it once. pipelineDB is the pipeline's DB, and db may have another pool.
func NewTemplate(ctx context.Context, pipelineDB *sql.DB, db *sqlx.DB) (Template, error) {
	tx, err := db.BeginTxx(ctx, nil)
	if err != nil {
		return Template{}, err
	}
	return Template{db.DB, pipelineDB, *tx}, tx.Rollback()
}

// Handler adapts a handler that uses sqlx.
func Handler[T any](template Template, handle func(context.Context, *sqlx.Tx, T) error) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, tx *sql.Tx, value T) error {
		return handle(ctx, template.wrap(tx), value)
	}
}

// poolKey is the context key of the pool on which Join has begun or joined the transaction.
type poolKey struct{}

// Join replaces BeginTxx in code that a handler may call, also on your own router. It is outbox.JoinTx, so it fails if the handler's
// transaction is weaker than level.
func Join(ctx context.Context, template Template, level sql.IsolationLevel, fn func(context.Context, *sqlx.Tx) error) error {
	db := template.db
	if _, open := event.TxFromContext(ctx); open && ctx.Value(poolKey{}) != db {
		db = template.pipelineDB // a handler's transaction belongs to that pool
	}
	ctx = context.WithValue(ctx, poolKey{}, db) // for nested calls
	return outbox.TxConfig{Isolation: level}.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
		return fn(ctx, template.wrap(tx))
	})
}

func (t Template) wrap(tx *sql.Tx) *sqlx.Tx {
	own := t.ended
	own.Tx = tx
	return &own
}

// Context returns a context in which events are written in tx. It returns event.ErrNoTx for a pool.
func Context(ctx context.Context, tx sqlx.ExtContext) (context.Context, error) {
	if tx, ok := tx.(*sqlx.Tx); ok {
		return event.ContextWithTx(ctx, tx.Tx), nil
	}
	return nil, fmt.Errorf("%w: got a %T: pass the result of BeginTxx", event.ErrNoTx, tx)
}
