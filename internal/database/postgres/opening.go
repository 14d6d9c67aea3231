package postgres

// database/sql spends a round trip on BEGIN. A pool of OpenOn can send BEGIN together with the transaction's first statements.
// Only the connection that is taken for such a transaction is wrapped, so users still find pgx's own type in sql.Conn.Raw.

import (
	"context"
	"database/sql/driver"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
)

// Opening is the start of a transaction. Pass it to Hold as the context. Unless Sent is true afterwards, Hold has only begun the
// transaction as usual.
type Opening struct {
	context.Context //nolint:containedctx // it is a context

	Setup     []string // BEGIN and settings. Each session prepares them, so their texts must repeat
	Statement string
	Args      []any
	Dest      []any // for the only row of Statement; nil if its rows do not matter

	Sent    bool
	Rows    int64 // that Statement has affected
	Failure error // it has aborted the transaction
}

type openingKey struct{}

// Value makes the opening visible to the pool.
func (o *Opening) Value(key any) any {
	if key == (openingKey{}) {
		return o
	}
	return o.Context.Value(key)
}

// pipelined is stdlib.GetPoolConnector for a sql.DB without idle connections. It sends openings on connections that keep prepared statements.
func pipelined(pool *pgxpool.Pool, h *handovers) driver.Connector {
	// Such a sql.DB reuses a connection only for a caller that is waiting when it becomes free, so a ping would be wasted.
	noPing := stdlib.OptionShouldPing(func(context.Context, stdlib.ShouldPingParams) bool { return false })
	return openingConnector{stdlib.GetPoolConnector(pool, noPing, stdlib.OptionResetSession(h.watch))}
}

type openingConnector struct{ driver.Connector }

// Connect gets the caller's context, unless that caller had to wait for the pool.
func (c openingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	opening, _ := ctx.Value(openingKey{}).(*Opening)
	if inner, ok := conn.(stdlibConn); ok && opening != nil && takesOpenings(inner.Conn()) {
		return &openingConn{inner, opening}, nil
	}
	return conn, err
}

// keepsKey says in a connection's custom data whether it keeps prepared statements. pgx.Conn.Config makes a deep copy at each call.
const keepsKey = "millrace.keeps_statements"

// takesOpenings asks the connection, because the configuration of a pool from pgxpool.New2 lacks its mode.
func takesOpenings(conn *pgx.Conn) bool {
	data := conn.PgConn().CustomData()
	keeps, known := data[keepsKey].(bool)
	if !known {
		keeps = conn.Config().DefaultQueryExecMode == pgx.QueryExecModeCacheStatement
		data[keepsKey] = keeps
	}
	// In another encoding, an argument would mean other characters than the literal of a transaction without an opening.
	return keeps && conn.PgConn().ParameterStatus("client_encoding") == "UTF8"
}

// stdlibConn omits ResetSession. With that and IsValid, database/sql would keep the connection of a cancelled transaction.
type stdlibConn interface {
	driver.Conn
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.NamedValueChecker
	pgxConn
}

// openingConn serves one transaction.
type openingConn struct {
	stdlibConn
	opening *Opening
}

// IsValid keeps database/sql from passing the wrapper on. It closes the wrapper, which returns the connection to pgx's pool.
func (*openingConn) IsValid() bool { return false }

func (c *openingConn) BeginTx(ctx context.Context, _ driver.TxOptions) (driver.Tx, error) {
	o, conn := c.opening, c.Conn()
	rows, err := o.send(ctx, conn)
	if State(err) == UndefinedStatement { // somebody has run DEALLOCATE, which pgx has now noticed
		if _, err = conn.Exec(ctx, "rollback"); err == nil {
			rows, err = o.send(ctx, conn)
		}
	}
	if err != nil && (conn.IsClosed() || conn.PgConn().TxStatus() == 'I') {
		return nil, err
	}
	o.Sent, o.Rows, o.Failure = true, rows, err
	return openedTx{ctx, conn}, nil
}

// send needs one round trip if the statement has last succeeded in this session. Otherwise pgx must prepare it, which can wait for a
// lock, so the settings go first.
func (o *Opening) send(ctx context.Context, conn *pgx.Conn) (rows int64, err error) {
	known, setup := conn.PgConn().CustomData(), o.Setup
	if known[o.Statement] == nil {
		if _, err := conn.Exec(ctx, strings.Join(setup, ";")); err != nil {
			return 0, err
		}
		setup = nil
	}
	var batch pgx.Batch
	for _, statement := range setup {
		batch.Queue(statement)
	}
	if queued := batch.Queue(o.Statement, o.Args...); o.Dest == nil {
		queued.Exec(func(tag pgconn.CommandTag) error {
			rows = tag.RowsAffected()
			return nil
		})
	} else {
		queued.Query(func(result pgx.Rows) error {
			tag, err := pgx.ForEachRow(result, o.Dest, func() error { return nil })
			rows = tag.RowsAffected()
			return err
		})
	}
	if err := conn.SendBatch(ctx, &batch).Close(); err != nil {
		delete(known, o.Statement)
		return 0, err
	}
	known[o.Statement] = true
	return rows, nil
}

// openedTx returns the errors of a pgx.Tx. If the session stays in the transaction, pgx's pool closes it.
type openedTx struct {
	ctx  context.Context //nolint:containedctx // driver.Tx passes none
	conn *pgx.Conn
}

func (t openedTx) Commit() error {
	tag, err := t.conn.Exec(t.ctx, "commit")
	if err == nil && tag.String() == "ROLLBACK" {
		return pgx.ErrTxCommitRollback
	}
	return err
}

func (t openedTx) Rollback() error {
	_, err := t.conn.Exec(t.ctx, "rollback")
	return err
}
