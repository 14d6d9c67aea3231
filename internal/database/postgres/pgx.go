package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// errBusy has the words of pgx, which exports no error for this case.
var errBusy = errors.New("conn busy")

// Busy reports whether pgx sent nothing because rows or batch results were still open.
func Busy(err error) bool { return err != nil && err.Error() == errBusy.Error() }

// RefusedForOpenRows is like Busy, but also matches a wrapped error, and the same refusal from lib/pq. Neither driver exports its error.
func RefusedForOpenRows(err error) bool {
	text := err.Error()
	return strings.Contains(text, errBusy.Error()) || strings.Contains(text, "there is already a query being processed on this connection")
}

var errLost = &net.OpError{Op: "read", Err: errors.New("the connection to PostgreSQL is closed")}

// MarkLost adds a *net.OpError to pgx's errors for a closed connection, so that they count like any other lost connection. Pass only
// errors of the driver: a truncated payload or file causes io.ErrUnexpectedEOF too.
func MarkLost(err error) error {
	if (errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, pgconn.ErrConnClosed)) && !errors.Is(err, errLost) {
		return fmt.Errorf("%w: %w", err, errLost)
	}
	return err
}

// pgxConn is a connection of pgx's driver for database/sql.
type pgxConn interface{ Conn() *pgx.Conn }

// PGX returns the pgx connection under a driver's connection and its wrappers, or nil for any other driver.
func PGX(conn any) *pgx.Conn {
	if c, ok := unwrap(conn).(pgxConn); ok {
		return c.Conn()
	}
	return nil
}

// KeepsStatements reports whether a pool prepares each statement once for a connection, as pgx does by default.
func KeepsStatements(ctx context.Context, db *sql.DB) (keeps bool, err error) {
	err = OnConn(ctx, db, func(_ context.Context, conn *sql.Conn) error {
		c := PGX(driverConn(conn))
		keeps = c != nil && c.Config().DefaultQueryExecMode == pgx.QueryExecModeCacheStatement
		return nil
	})
	return keeps, err
}

// closePGX closes a pgx connection. database/sql would only return it to its pgxpool.Pool, if it has one.
func closePGX(raw any) {
	if conn := PGX(raw); conn != nil {
		ctx, cancel := context.WithTimeout(context.Background(), Grace)
		defer cancel()
		_ = conn.Close(ctx) // pgx closes the socket in any case
	}
}
