package txcontext

import (
	"context"
	"database/sql"
	"slices"
)

// ChangeRows runs a statement and returns the number of changed rows. Package pgxtx passes its transaction in the context, and nil
// for tx. Without either transaction, the error is noTx.
func ChangeRows(ctx context.Context, tx *sql.Tx, noTx error, query string, args ...any) (int64, error) {
	if tx != nil {
		result, err := tx.ExecContext(ctx, query, args...)
		if err != nil {
			return 0, err
		}
		return result.RowsAffected()
	}
	if native := From(ctx).Native; native != nil {
		return native.Exec(ctx, query, slices.Clone(args)...) // or args would be on the heap for every caller
	}
	return 0, Missing(ctx, noTx)
}

// QueryNumber runs a statement that returns one number. It finds its transaction like ChangeRows.
func QueryNumber(ctx context.Context, tx *sql.Tx, noTx error, query string, args ...any) (int64, error) {
	var number sql.NullInt64 // not valid until a row is read
	var err error
	if tx != nil {
		err = tx.QueryRowContext(ctx, query, args...).Scan(&number.Int64)
	} else if native := From(ctx).Native; native != nil {
		err = native.Each(ctx, query, slices.Clone(args), func(scan func(...any) error) error {
			number.Valid = true
			return scan(&number.Int64)
		})
		if err == nil && !number.Valid {
			err = sql.ErrNoRows
		}
	} else {
		err = Missing(ctx, noTx)
	}
	return number.Int64, err
}
