package outbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// IsReadOnly reports whether err comes from a server that accepts no writes, such as a standby. That is SQLSTATE 25006, or 0A000
// when lib/pq begins a transaction. Call Reconnect after such an error.
//
// lib/pq begins transactions with READ WRITE, so default_transaction_read_only alone causes no such error in them.
func IsReadOnly(err error) bool { return postgres.ReadOnly(err) }

var errReadOnly = errors.New("the server can only be read")

// reconnectBound limits the wait for a server that accepts writes.
const reconnectBound = 5 * time.Second

// Reconnect returns nil if db reaches a server that accepts writes. It returns an error if the server is read-only or does not
// answer within 5 s. Call it after an error for which IsReadOnly is true, or while you wait for the database to return.
//
// It first closes idle connections to read-only or silent servers, so that the pool connects to the server that has the address
// by then. That takes up to 3 s. While the server stays read-only, the pool's connections are replaced only every 2 s, so that reads
// keep their speed. So Reconnect can still fail for 2 s after the address has moved.
func Reconnect(ctx context.Context, db *sql.DB) error {
	reconnect(ctx, db)
	ctx, cancel := context.WithTimeout(ctx, reconnectBound)
	defer cancel()
	check := func(ctx context.Context, c *sql.Conn) error {
		err := postgres.LostWhileIdle(ctx, c, writable(ctx, c))
		if errors.Is(err, errReadOnly) {
			postgres.LeaveServer(db, c)
		} else if err != nil {
			postgres.Discard(c)
		}
		return err
	}
	err := postgres.OnConn(ctx, db, check)
	if errors.Is(err, errReadOnly) { // that may have been an old connection, because reconnect sees none in a pgx pool
		err = postgres.OnConn(ctx, db, check)
	}
	if err != nil {
		return fmt.Errorf("outbox: reconnect: %w", err)
	}
	return nil
}

// reconnect closes the pool's idle connections to read-only servers. It does not touch connections in use.
func reconnect(ctx context.Context, db *sql.DB) {
	ctx, cancel := context.WithTimeout(ctx, 2*postgres.Grace)
	defer cancel()
	postgres.EachIdle(ctx, db, func(c *sql.Conn) error {
		err := writable(ctx, c)
		if errors.Is(err, errReadOnly) && !postgres.MayLeave(db) {
			return nil
		}
		return err
	})
}

// writable returns an error if the connection cannot be used for writing.
func writable(ctx context.Context, c *sql.Conn) error {
	var standby, fenced bool
	err := c.QueryRowContext(ctx, `select pg_is_in_recovery(), current_setting('transaction_read_only')::boolean`).Scan(&standby, &fenced)
	if err == nil && (standby || fenced) {
		return errReadOnly
	}
	return err
}
