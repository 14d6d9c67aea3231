package postgres

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"

	"github.com/millrace-go/millrace/internal/base/txcontext"
)

// Autocommit takes the place of a transaction for work that writes only once. Each statement commits by itself, at the database's
// default isolation.
type Autocommit struct{ Conn *sql.Conn }

// Exec runs a statement and returns the number of rows that it changed.
func (a *Autocommit) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	return Affected(a.Conn.ExecContext(ctx, query, args...))
}

// Each calls row for every row of a query. The commit follows the last row, and can still fail.
func (a *Autocommit) Each(ctx context.Context, query string, args []any, row func(Scan) error) error {
	return Each(ctx, a.Conn, query, args, row)
}

// Same reports whether other is a.
func (a *Autocommit) Same(other txcontext.Native) bool { return other == a }

// Abort does nothing, because no transaction is open.
func (*Autocommit) Abort(context.Context) {}

// Cut does nothing, like Abort.
func (*Autocommit) Cut() {}

// IsAutocommit reports whether each statement of tx commits by itself.
func IsAutocommit(tx txcontext.Tx) bool {
	_, is := tx.Native.(*Autocommit)
	return is
}

// NeedsBegin reports whether a write with parameters may need a transaction on this connection.
//
// lib/pq, and pgx with describe_exec, prepare a statement in one round trip and run it in the next. Outside a transaction, a pooler can
// change the session in between. Behind a pooler, the connection's process id differs from the server's. lib/pq's BEGIN also overrides a
// read-only default.
func NeedsBegin(ctx context.Context, conn *sql.Conn) (bool, error) {
	raw := driverConn(conn)
	if c := PGX(raw); c != nil {
		return c.Config().DefaultQueryExecMode == pgx.QueryExecModeDescribeExec, nil
	}
	var pid int64
	var readOnly bool
	err := conn.QueryRowContext(ctx, "select pg_backend_pid(), current_setting('default_transaction_read_only')::boolean").Scan(&pid, &readOnly)
	return readOnly || pid != linkOf(raw).pid, err
}
