// Package buntx shares transactions between bun and Millrace. Copy the part that you need.
package buntx

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/uptrace/bun"

	"github.com/millrace-go/millrace/event"
)

// Template ties transactions to a pool's dialect and hooks. bun lets no other package do that, and bun.Tx{Tx: tx} panics.
type Template struct{ ended bun.Tx }

// NewTemplate begins and ends one transaction. Call it once.
func NewTemplate(ctx context.Context, db *bun.DB) (Template, error) {
	tx, err := db.BeginTx(context.WithoutCancel(ctx), nil) // a bun.Tx keeps its context for Begin
	if err != nil {
		return Template{}, err
	}
	return Template{tx}, tx.Rollback()
}

// Handler adapts a handler that uses bun.
func Handler[T any](template Template, handle func(context.Context, bun.Tx, T) error) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, tx *sql.Tx, value T) error {
		own := template.ended
		own.Tx = tx
		return handle(ctx, own, value)
	}
}

// Context returns a context in which events are written in tx. It returns event.ErrNoTx for a pool.
func Context(ctx context.Context, tx bun.IDB) (context.Context, error) {
	switch tx := tx.(type) {
	case bun.Tx:
		return event.ContextWithTx(ctx, tx.Tx), nil
	case *bun.Tx:
		return event.ContextWithTx(ctx, tx.Tx), nil
	}
	return nil, fmt.Errorf("%w: got a %T: pass the argument of RunInTx", event.ErrNoTx, tx)
}
