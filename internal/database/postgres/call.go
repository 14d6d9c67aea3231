package postgres

import (
	"cmp"
	"context"
	"database/sql"
)

// Begin starts a transaction. Its statements, COMMIT included, return at most Grace after ctx has ended. Defer end: it rolls back
// an open transaction and returns once the pool has the connection again. Millrace's own transactions use Tx.
func Begin(ctx context.Context, db *sql.DB, options *sql.TxOptions) (tx *sql.Tx, end func(), err error) {
	tx, l, err := beginOnLoan(ctx, db, options)
	if err != nil {
		return nil, nil, err
	}
	// The caller may need the pool between COMMIT and end, so the connection must not wait for end.
	go l.giveBack()
	return tx, l.ender(tx), nil
}

func beginOnLoan(ctx context.Context, db *sql.DB, options *sql.TxOptions) (tx *sql.Tx, l *loan, err error) {
	l, err = borrow(ctx, db, func(ctx context.Context, conn *sql.Conn) (err error) {
		tx, err = conn.BeginTx(ctx, options)
		return LostWhileIdle(ctx, conn, err)
	})
	return tx, l, err
}

func (l *loan) ender(tx *sql.Tx) func() {
	return func() {
		_ = tx.Rollback() // if it fails, the transaction is over already or ends with its connection
		l.giveBack()
	}
}

// Exec is ExecContext. On a pool, it returns at most Grace after ctx has ended, and uses Repeat.
func Exec(ctx context.Context, on Executor, query string, args ...any) (result sql.Result, err error) {
	db, ok := on.(*sql.DB)
	if !ok {
		return on.ExecContext(ctx, query, args...)
	}
	err = repeatOnPool(ctx, db, func() error {
		return OnConn(ctx, db, func(ctx context.Context, conn *sql.Conn) (err error) {
			result, err = conn.ExecContext(ctx, query, args...)
			return err
		})
	})
	return result, err
}

// Ping is PingContext. It returns at most Grace after ctx has ended.
func Ping(ctx context.Context, db *sql.DB) error {
	return OnConn(ctx, db, func(ctx context.Context, conn *sql.Conn) error { return conn.PingContext(ctx) })
}

// OnConn calls use with a connection whose statements return at most Grace after ctx has ended. If use returns
// driver.ErrBadConn, OnConn calls it again with another connection.
func OnConn(ctx context.Context, db *sql.DB, use func(context.Context, *sql.Conn) error) error {
	l, err := borrow(ctx, db, use)
	if err == nil {
		l.giveBack()
	}
	return err
}

// Query is QueryContext. On a pool, the query and its rows return at most Grace after ctx has ended. A serialization failure
// or a deadlock before the first row is repeated there.
func Query(ctx context.Context, on Querier, query string, args ...any) (rows *Rows, err error) {
	err = repeatOnPool(ctx, on, func() error {
		rows, err = queryOnce(ctx, on, query, args)
		return err
	})
	return rows, err
}

func queryOnce(ctx context.Context, on Querier, query string, args []any) (*Rows, error) {
	r := &Rows{}
	run := func(ctx context.Context, on Querier) (err error) {
		r.Rows, err = on.QueryContext(ctx, query, args...) //nolint:rowserrcheck // the caller reads and closes them
		return err
	}
	var err error
	if db, ok := on.(*sql.DB); ok {
		r.loan, err = borrow(ctx, db, func(ctx context.Context, conn *sql.Conn) error { return run(ctx, conn) })
	} else {
		err = run(ctx, on)
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Rows is the result of Query, with one result set. The caller must close it.
type Rows struct {
	*sql.Rows
	loan *loan // nil unless the query ran on a pool
	over bool
	err  error
}

// Next prepares the next row. After the last row, it closes the rows.
func (r *Rows) Next() bool {
	if r.Rows.Next() {
		return true
	}
	if err := r.Close(); r.err == nil {
		r.err = err
	}
	return false
}

// Err returns the error that ended the rows.
func (r *Rows) Err() error {
	if r.over {
		return r.err
	}
	return r.Rows.Err()
}

// Close closes the rows and returns the connection to its pool.
func (r *Rows) Close() error {
	if r.over {
		return nil
	}
	r.over, r.err = true, r.Rows.Err()
	err := r.Rows.Close()
	if r.loan != nil {
		r.loan.giveBack()
		r.err, err = r.loan.explain(r.err), r.loan.explain(err)
	}
	return err
}

// QueryRow is QueryRowContext with the bound of Query. Scan runs the query. On a pool, it uses Repeat.
func QueryRow(ctx context.Context, on Querier, query string, args ...any) Row {
	return Row{func(places []any) error {
		return repeatOnPool(ctx, on, func() error {
			rows, err := queryOnce(ctx, on, query, args)
			if err != nil {
				return err
			}
			return rows.first(places)
		})
	}}
}

// Row is the result of QueryRow.
type Row struct{ scan func(places []any) error }

// Scan copies the first row. It returns sql.ErrNoRows if there is none.
func (r Row) Scan(places ...any) error { return r.scan(places) }

func (r *Rows) first(places []any) error {
	defer r.Close()
	if !r.Next() {
		return cmp.Or(r.Err(), sql.ErrNoRows)
	}
	if err := r.Scan(places...); err != nil {
		return err
	}
	return r.Close()
}
