package pgxtx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// errNotPGX means that the context's transaction can only be used through database/sql.
var errNotPGX = errors.New("the transaction is not one of pgx")

var (
	errCommit  = errors.New("pgxtx: a handler must not call Commit: return nil to commit, or call Begin for a savepoint")
	errBatchTx = errors.New("pgxtx: a handler is in a transaction already: remove Batch.BeginTx")
	// errClosed also matches the error of database/sql, by which the inbox recognises a transaction that a handler has ended.
	errClosed = fmt.Errorf("%w: %w", pgx.ErrTxClosed, sql.ErrTxDone)
)

// Handler adapts a function that takes a pgx.Tx to handlers.JSON, handlers.Proto and handlers.Raw. FromContext describes the
// transaction and the errors.
func Handler[T any](handle func(ctx context.Context, tx pgx.Tx, e T) error) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, _ *sql.Tx, e T) error {
		tx, err := FromContext(ctx)
		if err != nil {
			return err
		}
		return handle(ctx, tx, e)
	}
}

// FromContext returns the transaction that ctx carries: that of Join or ContextWithTx, or a handler's under middleware.Dedup. It
// returns event.ErrNoTx if there is none. It also fails if the consumer's *sql.DB uses another driver.
//
// A handler's transaction also writes the event's inbox row. You can use it in turns with the *sql.Tx of event.TxFromContext.
// It differs from other pgx transactions in these ways:
//   - Commit returns an error and does nothing. Return nil to commit.
//   - Rollback fails the event, so do not defer it. Begin makes a savepoint, which you may commit or roll back.
//   - Rows or batch results that are still open when the handler returns fail the event.
//   - Conn is only for reading settings and types. Statements on it can outlast the transaction.
//
// If a statement runs out of time, the pool replaces the connection.
func FromContext(ctx context.Context) (pgx.Tx, error) {
	tx, err := asPGX(txcontext.From(ctx))
	if errors.Is(err, event.ErrNoTx) {
		err = txcontext.Missing(ctx, err)
	}
	if err != nil {
		return nil, fmt.Errorf("pgxtx: %w", err)
	}
	return tx, nil
}

func asPGX(c txcontext.Tx) (pgx.Tx, error) {
	if own, ok := c.Native.(native); ok {
		return own.tx, nil
	}
	switch {
	case !c.Exists():
		return nil, fmt.Errorf("%w in this context: pass on the context of your handler or of pgxtx.Join", event.ErrNoTx)
	case c.Conn == nil:
		return nil, fmt.Errorf("%w: give the consumer a *sql.DB from pgxtx.OpenDB, or begin with pgxtx.Join", errNotPGX)
	}
	selfTest(nil)
	t := &handlerTx{Tx: closedTx, inbox: c}
	if err := t.use(func(conn *pgx.Conn) error { t.conn = conn; return nil }); err != nil {
		return nil, err
	}
	return t, nil
}

// handlerTx is the inbox's transaction, or a savepoint in it, as a pgx.Tx.
// Reaching the connection through a pgx.QueryRewriter instead would show tracers an extra statement for each call.
type handlerTx struct {
	pgx.Tx // closedTx, for methods that a later pgx adds

	inbox txcontext.Tx
	conn  *pgx.Conn

	// Only a savepoint has these.
	parent    *handlerTx
	savepoint string
	ended     bool
}

// closedTx answers with pgx.ErrTxClosed. A method that handlerTx does not know therefore fails, and never passes by the guard of use.
var closedTx = func() pgx.Tx {
	var begin pgx.Batch
	begin.BeginTx(pgx.TxOptions{})
	return pgx.FailedBatchResults(&begin, pgx.ErrTxClosed).Tx()
}()

// use calls do while the transaction is open and nothing else uses the connection. database/sql rolls back from another goroutine
// when the inbox's time limit ends, and a statement after that would commit by itself.
func (t *handlerTx) use(do func(*pgx.Conn) error) error {
	for level := t; level != nil; level = level.parent {
		if level.ended {
			return pgx.ErrTxClosed
		}
	}
	err := t.inbox.Conn.Raw(func(driverConn any) error {
		conn := postgres.PGX(driverConn)
		if !conn.IsClosed() && conn.PgConn().TxStatus() == 'I' {
			return errClosed
		}
		return do(conn)
	})
	if errors.Is(err, sql.ErrConnDone) {
		return errClosed
	}
	return err
}

// result is use for a call that returns a value.
func result[T any](t *handlerTx, do func() (T, error)) (value T, err error) {
	err = t.use(func(*pgx.Conn) (err error) {
		value, err = do()
		return err
	})
	return value, err
}

// Begin numbers the savepoints of each handler from 1. Before PostgreSQL 17, each name takes entries in pg_stat_statements, so names that
// never repeat would evict the application's queries.
func (t *handlerTx) Begin(ctx context.Context) (pgx.Tx, error) {
	name := "pgxtx_" + strconv.FormatUint(t.inbox.Savepoints.Add(1), 10)
	if _, err := t.Exec(ctx, "savepoint "+name); err != nil {
		return nil, err
	}
	return &handlerTx{Tx: closedTx, inbox: t.inbox, conn: t.conn, parent: t, savepoint: name}, nil
}

func (t *handlerTx) Commit(ctx context.Context) error {
	if t.parent == nil {
		return errCommit
	}
	return t.end(ctx, "release savepoint ")
}

func (t *handlerTx) Rollback(ctx context.Context) error {
	if t.parent != nil {
		return t.end(ctx, "rollback to savepoint ")
	}
	if err := t.use(func(*pgx.Conn) error { return nil }); err != nil { // within a callback of pgx, Rollback would wait for ever
		return err
	}
	return t.inbox.SQL.Rollback()
}

func (t *handlerTx) end(ctx context.Context, statement string) error {
	_, err := t.Exec(ctx, statement+t.savepoint)
	t.ended = true
	return err
}

func (t *handlerTx) Conn() *pgx.Conn { return t.conn }

func (t *handlerTx) Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error) {
	return result(t, func() (pgconn.CommandTag, error) { return t.conn.Exec(ctx, query, args...) })
}

func (t *handlerTx) Prepare(ctx context.Context, name, query string) (*pgconn.StatementDescription, error) {
	return result(t, func() (*pgconn.StatementDescription, error) { return t.conn.Prepare(ctx, name, query) })
}

func (t *handlerTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, source pgx.CopyFromSource) (int64, error) {
	return result(t, func() (int64, error) { return t.conn.CopyFrom(ctx, table, columns, source) })
}

func (t *handlerTx) Query(ctx context.Context, query string, args ...any) (pgx.Rows, error) {
	return t.guardRows(func() (pgx.Rows, error) { return t.conn.Query(ctx, query, args...) })
}

func (t *handlerTx) QueryRow(ctx context.Context, query string, args ...any) pgx.Row {
	return t.guardRow(func() pgx.Row { return t.conn.QueryRow(ctx, query, args...) })
}

func (t *handlerTx) SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults {
	if refused := pgx.FailedBatchResults(batch, errBatchTx); refused.Tx() != nil { // only after Batch.BeginTx
		return refused
	}
	sent, err := result(t, func() (pgx.BatchResults, error) { return t.conn.SendBatch(ctx, batch), nil })
	if err != nil {
		return pgx.FailedBatchResults(batch, err)
	}
	return batchResults{sent, t}
}

var selfTest = guard.SelfTest("LargeObjects of a handler's pgx.Tx cannot be used", func() bool {
	return new(handlerTx).LargeObjects() != pgx.LargeObjects{}
})

// LargeObjects sets a field that pgx does not export, because pgx has no constructor for this struct.
func (t *handlerTx) LargeObjects() (objects pgx.LargeObjects) {
	for _, field := range reflect.ValueOf(&objects).Elem().Fields() {
		if field.Type() == reflect.TypeFor[pgx.Tx]() {
			*(*pgx.Tx)(field.Addr().UnsafePointer()) = t
		}
	}
	return objects
}
