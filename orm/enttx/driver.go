package enttx

import (
	"context"
	"database/sql"
	"errors"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Driver is a dialect.Driver for PostgreSQL. It runs each statement in the transaction that the statement's context carries, or else on
// its pool. It refuses a transaction that [outbox.JoinTx] would not join. It is safe for concurrent use.
type Driver struct{ db *sql.DB }

// NewDriver returns a driver on your own pool.
func NewDriver(db *sql.DB) *Driver { return &Driver{db} }

// Exec implements dialect.Driver.
func (d *Driver) Exec(ctx context.Context, query string, args, v any) error {
	conn, err := d.conn(ctx)
	if err != nil {
		return err
	}
	return conn.Exec(ctx, query, args, v)
}

// Query implements dialect.Driver.
func (d *Driver) Query(ctx context.Context, query string, args, v any) error {
	conn, err := d.conn(ctx)
	if err != nil {
		return err
	}
	return conn.Query(ctx, query, args, v)
}

// ExecContext serves a client with ent's feature sql/execquery.
func (d *Driver) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	conn, err := d.conn(ctx)
	if err != nil {
		return nil, err
	}
	return conn.ExecContext(ctx, query, args...)
}

// QueryContext serves a client with ent's feature sql/execquery.
func (d *Driver) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	conn, err := d.conn(ctx)
	if err != nil {
		return nil, err
	}
	return conn.QueryContext(ctx, query, args...)
}

// Tx implements dialect.Driver. ent also calls it by itself, for example to update a row.
func (d *Driver) Tx(ctx context.Context) (dialect.Tx, error) { return d.BeginTx(ctx, nil) }

// BeginTx sets a savepoint if ctx carries a transaction. It fails if that transaction is weaker than options.Isolation.
func (d *Driver) BeginTx(ctx context.Context, options *sql.TxOptions) (dialect.Tx, error) {
	conn, err := d.conn(ctx)
	if err != nil {
		return nil, err
	}
	if _, open := event.TxFromContext(ctx); !open {
		return entsql.OpenDB(dialect.Postgres, d.db).BeginTx(ctx, options)
	}
	if options != nil && options.Isolation != sql.LevelDefault {
		onlyCheck := func(context.Context) error { return nil }
		if err := Join(ctx, d, options.Isolation, onlyCheck); err != nil {
			return nil, err
		}
	}
	if _, err := conn.ExecContext(ctx, "savepoint ent"); err != nil {
		return nil, err
	}
	return &savepoint{Conn: conn}, nil
}

// Dialect implements dialect.Driver.
func (*Driver) Dialect() string { return dialect.Postgres }

// Close leaves the pool to its owner.
func (*Driver) Close() error { return nil }

// conn returns the transaction that ctx carries, or else the pool.
func (d *Driver) conn(ctx context.Context) (entsql.Conn, error) {
	tx, _ := event.TxFromContext(ctx)
	switch err := outbox.CheckTx(ctx, d.db, tx); {
	case errors.Is(err, event.ErrNoTx):
		return entsql.OpenDB(dialect.Postgres, d.db).Conn, nil
	case err != nil:
		return entsql.Conn{}, err
	}
	return entsql.Conn{ExecQuerier: tx}, nil
}

type savepoint struct {
	entsql.Conn
	ended bool // a deferred Rollback often follows Commit
}

func (s *savepoint) Commit() error { return s.end("release savepoint ent") }

func (s *savepoint) Rollback() error {
	return s.end("rollback to savepoint ent; release savepoint ent")
}

func (s *savepoint) end(statement string) error {
	if s.ended {
		return sql.ErrTxDone
	}
	_, err := s.ExecContext(context.Background(), statement)
	s.ended = err == nil
	return err
}
