package guides

import (
	"context"
	"database/sql"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
)

// TxKey is the context key under which an application's repositories look for their transaction.
type TxKey struct{}

// InTransaction replaces the function with which those repositories begin or reuse a transaction. It begins one on db, their own pool.
// In a handler it joins the handler's transaction instead, and fails if that is weaker than level, or has another
// database, role or search_path than db.
func InTransaction(ctx context.Context, db *sql.DB, level sql.IsolationLevel, fn func(context.Context) error) error {
	return outbox.TxConfig{Isolation: level}.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
		return fn(context.WithValue(ctx, TxKey{}, tx))
	})
}

// InPGXTransaction is InTransaction for repositories that use pgx.
func InPGXTransaction(ctx context.Context, p interface{ Pool() *pgxpool.Pool }, pool *pgxpool.Pool, level pgx.TxIsoLevel,
	fn func(context.Context) error,
) error {
	if _, inHandler := event.TxFromContext(ctx); inHandler {
		pool = p.Pool() // a handler's transaction belongs to the pipeline's pool
	}
	return pgxtx.TxConfig{Isolation: level}.Join(ctx, pool, func(ctx context.Context, tx pgx.Tx) error {
		return fn(context.WithValue(ctx, TxKey{}, tx))
	})
}

// ShareTransaction puts the statements that a handler runs outside InTransaction into its transaction too. Never use it without
// InTransaction: code that reuses the transaction under TxKey would lose its isolation level, and with it concurrent updates.
func ShareTransaction(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()
		if tx, ok := event.TxFromContext(ctx); ok {
			msg.SetContext(context.WithValue(ctx, TxKey{}, tx))
			defer msg.SetContext(ctx) // the next attempt has another transaction
		}
		return next(msg)
	}
}
