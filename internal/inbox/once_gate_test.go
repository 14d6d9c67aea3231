//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
)

// holdConnection takes the only connection away for a while.
func holdConnection(t *testing.T, db *sql.DB, d time.Duration) {
	t.Helper()
	db.SetMaxOpenConns(1)
	held, err := db.Conn(t.Context())
	require.NoError(t, err)
	time.AfterFunc(d, func() { _ = held.Close() })
}

func TestTimeSpentWaitingForAConnectionIsNoFailureOfTheEvent(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	slow := func(ctx context.Context, _ *sql.Tx) error { <-ctx.Done(); return ctx.Err() }
	holdConnection(t, db, 1500*time.Millisecond)
	_, err := store.Once(ctx, paid("e-1"), inbox.Limits{}, slow)
	require.True(t, inbox.IsInfrastructure(err), "%v", err)

	_, err = store.Once(t.Context(), paid("e-1"), inbox.Limits{HandlerTimeout: 100 * time.Millisecond}, slow)
	require.False(t, inbox.IsInfrastructure(err), "%v", err)
	require.ErrorIs(t, err, context.DeadlineExceeded)
}
