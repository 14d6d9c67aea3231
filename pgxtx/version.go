package pgxtx

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/millrace-go/millrace/outbox"
)

// Tables gives access to the outbox tables of one schema. The zero value uses outbox.DefaultSchema.
type Tables struct {
	Schema string
	// CounterOnly is outbox.Tables.CounterOnly. Set it for serializable transactions.
	CounterOnly bool
}

// NextVersion calls Tables.NextVersion for outbox.DefaultSchema.
func NextVersion(ctx context.Context, tx pgx.Tx, aggregateType, aggregateID string) (int64, error) {
	return Tables{}.NextVersion(ctx, tx, aggregateType, aggregateID)
}

// NextVersion is outbox.Tables.NextVersion for pgx. It returns the next version of an aggregate, starting at 1, and locks the
// aggregate until the transaction ends.
func (t Tables) NextVersion(ctx context.Context, tx pgx.Tx, aggregateType, aggregateID string) (int64, error) {
	return outbox.Tables(t).NextVersion(ContextWithTx(ctx, tx), nil, aggregateType, aggregateID)
}

// UpdateVersioned is outbox.UpdateVersioned for pgx. It runs your UPDATE, which must change exactly one row. If no row changes, it
// returns outbox.ErrVersionConflict.
func UpdateVersioned(ctx context.Context, tx pgx.Tx, query string, args ...any) error {
	return outbox.UpdateVersioned(ContextWithTx(ctx, tx), nil, query, args...)
}
