package testkit

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Querier is a *sql.DB, a *sql.Conn or a *sql.Tx.
type Querier interface {
	ExecContext(ctx context.Context, statement string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// Exec runs a statement that must succeed. It also works during a test's cleanup.
func Exec(t testing.TB, db Querier, statement string, args ...any) {
	t.Helper()
	_, err := db.ExecContext(context.Background(), statement, args...)
	require.NoError(t, err)
}

// Scan returns the only column of a query's first row.
func Scan[T any](t testing.TB, db Querier, query string, args ...any) (value T) {
	t.Helper()
	require.NoError(t, db.QueryRowContext(context.Background(), query, args...).Scan(&value))
	return value
}

// Column returns the only column of all rows of a query. The result is never nil.
func Column[T any](t testing.TB, db Querier, query string, args ...any) []T {
	t.Helper()
	rows, err := db.QueryContext(context.Background(), query, args...)
	require.NoError(t, err, query)
	defer rows.Close()
	values := []T{}
	for rows.Next() {
		var value T
		require.NoError(t, rows.Scan(&value))
		values = append(values, value)
	}
	require.NoError(t, rows.Err())
	return values
}

// Begin starts a transaction. If it is still open at the end of the test, it is rolled back, so that no cleanup waits for its locks.
func Begin(t testing.TB, db *sql.DB) *sql.Tx {
	t.Helper()
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback() }) // the test may have ended it
	return tx
}

// AwaitLocks waits until n sessions of the database wait for a lock.
func AwaitLocks(t testing.TB, db *sql.DB, n int) {
	t.Helper()
	require.Eventually(t, func() bool {
		return Scan[int](t, db, `select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`) == n
	}, time.Minute, 5*time.Millisecond, "%d sessions should wait for a lock", n)
}
