package testkit

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Exec runs a statement that must succeed. It also works during a test's cleanup.
func Exec(t testing.TB, db *sql.DB, statement string, args ...any) {
	t.Helper()
	_, err := db.ExecContext(context.Background(), statement, args...)
	require.NoError(t, err)
}

// Scan returns the only column of a query's first row.
func Scan[T any](t testing.TB, db *sql.DB, query string, args ...any) (value T) {
	t.Helper()
	require.NoError(t, db.QueryRowContext(context.Background(), query, args...).Scan(&value))
	return value
}

// AwaitLocks waits until n sessions of the database wait for a lock.
func AwaitLocks(t testing.TB, db *sql.DB, n int) {
	t.Helper()
	require.Eventually(t, func() bool {
		return Scan[int](t, db, `select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'`) == n
	}, time.Minute, 5*time.Millisecond, "%d sessions should wait for a lock", n)
}
