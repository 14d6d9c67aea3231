// Package enttx lets an ent client work in Millrace's transactions. Copy it, and create your one client with:
//
//	client := ent.NewClient(ent.Driver(enttx.NewDriver(p.DB(), db)))
//
// ent does not reveal its own transactions, so begin yours with p.JoinTx.
package enttx

import (
	"context"
	"database/sql"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Driver runs each statement in the *sql.Tx that its context carries, or else on the pool.
type Driver struct {
	pool       *entsql.Driver
	pipelineDB *sql.DB
}

// NewDriver returns a driver on db. pipelineDB is the pipeline's DB, to which those transactions belong, and may be another pool.
func NewDriver(pipelineDB, db *sql.DB) Driver {
	return Driver{entsql.OpenDB(dialect.Postgres, db), pipelineDB}
}

func (d Driver) conn(ctx context.Context) entsql.Conn {
	if tx, ok := event.TxFromContext(ctx); ok {
		return entsql.NewDriver(dialect.Postgres, entsql.Conn{ExecQuerier: tx}).Conn
	}
	return d.pool.Conn
}

// Exec implements dialect.Driver.
func (d Driver) Exec(ctx context.Context, query string, args, v any) error {
	return d.conn(ctx).Exec(ctx, query, args, v)
}

// Query implements dialect.Driver.
func (d Driver) Query(ctx context.Context, query string, args, v any) error {
	return d.conn(ctx).Query(ctx, query, args, v)
}

// Tx implements dialect.Driver. ent also calls it by itself, for example to update a row.
func (d Driver) Tx(ctx context.Context) (dialect.Tx, error) { return d.BeginTx(ctx, nil) }

// BeginTx sets a savepoint if ctx carries a transaction. It fails if that transaction is weaker than options.Isolation.
func (d Driver) BeginTx(ctx context.Context, options *sql.TxOptions) (dialect.Tx, error) {
	tx, ok := event.TxFromContext(ctx)
	if !ok {
		return d.pool.BeginTx(ctx, options)
	}
	if options != nil && options.Isolation != sql.LevelDefault {
		onlyCheck := func(context.Context, *sql.Tx) error { return nil }
		if err := (outbox.TxConfig{Isolation: options.Isolation}).JoinTx(ctx, d.pipelineDB, onlyCheck); err != nil {
			return nil, err
		}
	}
	if _, err := tx.ExecContext(ctx, "savepoint ent"); err != nil {
		return nil, err
	}
	return &savepoint{Conn: d.conn(ctx), tx: tx}, nil
}

// Dialect implements dialect.Driver.
func (Driver) Dialect() string { return dialect.Postgres }

// Close leaves the pool to its owner.
func (Driver) Close() error { return nil }

type savepoint struct {
	entsql.Conn
	tx    *sql.Tx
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
	_, err := s.tx.ExecContext(context.Background(), statement)
	s.ended = err == nil
	return err
}
