package postgres

// A pgx pool's hook sees the context of each caller, and can refuse a connection for it, such as for a tenant that is closed.
// A context without values tells that from an outage. Only Millrace's own statements may run on the connection that it gets.

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"net"

	"github.com/jackc/pgx/v5/pgconn"
)

type bookkeepingKey struct{}

// Bookkeeping marks a context for statements on Millrace's own tables. If the pool refuses that context a connection, they take one
// as background work does. Never pass it to a handler or a business transaction.
func Bookkeeping(ctx context.Context) context.Context {
	return context.WithValue(ctx, bookkeepingKey{}, true)
}

// valueless ends with its context, and has none of its values.
type valueless struct {
	context.Context //nolint:containedctx // it is a context
}

func (valueless) Value(any) any { return nil }

// acquireFor is acquire with the second try that Bookkeeping allows.
func acquireFor(ctx context.Context, db *sql.DB) (*sql.Conn, error) {
	conn, err := acquire(ctx, db)
	if mayBeRefusal(err) && ctx.Value(bookkeepingKey{}) != nil {
		return acquire(valueless{ctx}, db)
	}
	return conn, err
}

// OthersCanBegin takes the error of a transaction that could not begin. It reports whether that may be a hook's refusal, and a
// transaction can begin without the values of ctx. An outage that has just ended looks the same, so try ctx again before you blame it.
func OthersCanBegin(ctx context.Context, db *sql.DB, options *sql.TxOptions, err error) bool {
	if !mayBeRefusal(err) {
		return false
	}
	ctx, cancel := context.WithTimeout(valueless{ctx}, SettleTimeout)
	defer cancel()
	_, end, err := Begin(ctx, db, options)
	if err == nil {
		end()
	}
	return err == nil
}

// mayBeRefusal leaves out the errors of a connection, which can hit one caller several times in a row by chance.
func mayBeRefusal(err error) bool {
	for _, lost := range []error{nil, context.Canceled, context.DeadlineExceeded, io.EOF, io.ErrUnexpectedEOF, driver.ErrBadConn, sql.ErrConnDone} {
		if errors.Is(err, lost) {
			return false
		}
	}
	switch Class(err) {
	case ConnectionClass, ResourcesClass, InterventionClass, SystemClass:
		return false
	}
	noLogin := errors.As(err, new(*pgconn.ConnectError)) || errors.As(err, new(*pgconn.ConnectionError)) || errors.As(err, new(*HookError))
	return !noLogin && !errors.As(err, new(*net.OpError)) && !pgconn.SafeToRetry(err)
}
