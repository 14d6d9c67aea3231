package postgres

import (
	"context"
	"database/sql"

	"github.com/millrace-go/millrace/internal/base/txcontext"
)

// Querier is a database, one of its connections, or a transaction.
type Querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// Executor is a Querier that also reads single rows and changes rows.
type Executor interface {
	Querier
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Collect scans each row of a query into a separate T. Without rows the list is empty, not nil. On a pool, it repeats any
// serialization failure or deadlock.
func Collect[T any](ctx context.Context, db Querier, places func(*T) []any, query string, args ...any) ([]T, error) {
	var list []T
	err := repeatOnPool(ctx, db, func() error {
		rows, err := queryOnce(ctx, db, query, args)
		if err != nil {
			return err
		}
		list = []T{}
		return rows.each(func(scan Scan) error {
			var v T
			err := scan(places(&v)...)
			list = append(list, v)
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

// CollectPlanned works like Collect, with the planner's settings. If db is a transaction, they last until it ends.
func CollectPlanned[T any](ctx context.Context, db Querier, planning Planning, places func(*T) []any, query string, args ...any) (list []T, err error) {
	pool, isPool := db.(*sql.DB)
	if !isPool {
		if err := QueryRow(ctx, db, "select "+Tx{Planning: planning}.Settings()).Scan(new(string)); err != nil {
			return nil, err
		}
		return Collect(ctx, db, places, query, args...)
	}
	err = Tx{ReadOnly: true, Planning: planning}.Run(ctx, pool, func(tx *sql.Tx) (err error) {
		list, err = Collect(ctx, tx, places, query, args...)
		return err
	})
	return list, err
}

// Scan copies the columns of one row, like sql.Rows.Scan.
type Scan = func(places ...any) error

// Each calls row for every row of a query and stops at the first error.
func Each(ctx context.Context, db Querier, query string, args []any, row func(Scan) error) error {
	rows, err := Query(ctx, db, query, args...)
	if err != nil {
		return err
	}
	return rows.each(row)
}

// EachIn is Each in a transaction of either driver.
func EachIn(ctx context.Context, tx txcontext.Tx, query string, args []any, row func(Scan) error) error {
	if tx.Native != nil {
		return tx.Native.Each(ctx, query, args, row)
	}
	return Each(ctx, tx.SQL, query, args, row)
}

func (r *Rows) each(row func(Scan) error) error {
	defer r.Close()
	scan := r.Scan
	for r.Next() {
		if err := row(scan); err != nil {
			return err
		}
	}
	return r.Err()
}

// Affected says how many rows a statement changed: postgres.Affected(tx.ExecContext(ctx, "delete ...")).
func Affected(result sql.Result, err error) (int64, error) {
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}
