package pgxtx

import (
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// rows reads from the connection only within handlerTx.use. The remaining methods of pgx.Rows return what Next has read.
type rows struct {
	pgx.Rows
	tx *handlerTx
}

func (t *handlerTx) guardRows(query func() (pgx.Rows, error)) (pgx.Rows, error) {
	open, err := result(t, query)
	if err != nil {
		return failedRows(err), err
	}
	return &rows{open, t}, nil
}

// failedRows returns closed rows with an error. Callers of pgx may ignore the error of Query and ask the rows.
func failedRows(err error) pgx.Rows {
	closed, _ := pgx.FailedBatchResults(&pgx.Batch{}, err).Query() // they are closed, and the error is err
	return closed
}

// read gives the rows up if the transaction has ended, because the connection may have another user by then.
func (r *rows) read(do func()) {
	if r.tx != nil {
		err := r.tx.use(func(*pgx.Conn) error { do(); return nil })
		if err == nil {
			return
		}
		r.Rows, r.tx = failedRows(err), nil
	}
	do()
}

func (r *rows) Next() (more bool) {
	r.read(func() { more = r.Rows.Next() })
	if !more {
		r.tx = nil // closed rows do not use the connection
	}
	return more
}

func (r *rows) Close() {
	r.read(func() { r.Rows.Close() })
	r.tx = nil
}

func (r *rows) Scan(places ...any) (err error) {
	r.read(func() {
		if err = r.Err(); err == nil {
			err = r.Rows.Scan(places...)
		}
	})
	return err
}

func (r *rows) Values() (values []any, err error) {
	r.read(func() {
		if err = r.Err(); err == nil {
			values, err = r.Rows.Values()
		}
	})
	return values, err
}

// row is a pgx.Row that reads within handlerTx.use.
type row struct {
	pgx.Row
	tx  *handlerTx
	err error
}

func (t *handlerTx) guardRow(query func() pgx.Row) pgx.Row {
	open, err := result(t, func() (pgx.Row, error) { return query(), nil })
	return row{open, t, err}
}

func (r row) Scan(places ...any) error {
	if r.err != nil {
		return r.err
	}
	return r.tx.use(func(*pgx.Conn) error { return r.Row.Scan(places...) })
}

// batchResults reads the results of a pgx.Batch within handlerTx.use.
type batchResults struct {
	pgx.BatchResults
	tx *handlerTx
}

func (b batchResults) Exec() (pgconn.CommandTag, error) { return result(b.tx, b.BatchResults.Exec) }

func (b batchResults) Query() (pgx.Rows, error) { return b.tx.guardRows(b.BatchResults.Query) }

func (b batchResults) QueryRow() pgx.Row { return b.tx.guardRow(b.BatchResults.QueryRow) }

func (b batchResults) Close() error {
	return b.tx.use(func(*pgx.Conn) error { return b.BatchResults.Close() })
}
