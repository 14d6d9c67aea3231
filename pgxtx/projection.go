package pgxtx

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
)

// projection is a handlers.Projection or a handlers.Sequence.
type projection interface {
	Apply(ctx context.Context, tx *sql.Tx, key []any, version int64, update func(context.Context, *sql.Tx) error) (bool, error)
}

// Apply is the method Apply of a handlers.Projection or a handlers.Sequence, for pgx. It has the same results.
func Apply(
	ctx context.Context, p projection, tx pgx.Tx, key []any, version int64, update func(ctx context.Context, tx pgx.Tx) error,
) (applied bool, err error) {
	return p.Apply(ContextWithTx(ctx, tx), nil, key, version, func(ctx context.Context, _ *sql.Tx) error { return update(ctx, tx) })
}

// Fetch adapts a function that takes a pgx.Tx and a handlers.Gap to the field Fetch of a handlers.Sequence.
func Fetch[Gap any](fetch func(ctx context.Context, tx pgx.Tx, gap Gap) (reached int64, err error)) func(context.Context, *sql.Tx, Gap) (int64, error) {
	return func(ctx context.Context, _ *sql.Tx, gap Gap) (int64, error) {
		tx, err := FromContext(ctx)
		if err != nil {
			return 0, err
		}
		return fetch(ctx, tx, gap)
	}
}
