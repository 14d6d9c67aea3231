// Package sqlxtx shares transactions between sqlx and Millrace. Copy the part that you need.
package sqlxtx

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/jmoiron/sqlx"

	"github.com/millrace-go/millrace/event"
)

// Template has the settings of a pool's transactions. sqlx lets no other package set them, and &sqlx.Tx{Tx: tx} cannot run NamedExec.
type Template struct{ ended sqlx.Tx }

// NewTemplate begins and ends one transaction. Call it once.
func NewTemplate(ctx context.Context, db *sqlx.DB) (Template, error) {
	tx, err := db.BeginTxx(ctx, nil)
	if err != nil {
		return Template{}, err
	}
	return Template{*tx}, tx.Rollback()
}

// Handler adapts a handler that uses sqlx.
func Handler[T any](template Template, handle func(context.Context, *sqlx.Tx, T) error) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, tx *sql.Tx, value T) error {
		own := template.ended
		own.Tx = tx
		return handle(ctx, &own, value)
	}
}

// Context returns a context in which events are written in tx. It returns event.ErrNoTx for a pool.
func Context(ctx context.Context, tx sqlx.ExtContext) (context.Context, error) {
	if tx, ok := tx.(*sqlx.Tx); ok {
		return event.ContextWithTx(ctx, tx.Tx), nil
	}
	return nil, fmt.Errorf("%w: got a %T: pass the result of BeginTxx", event.ErrNoTx, tx)
}
