package inbox_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAConnectionThatClosesBeforeCommitIsAnOutageUnlessTheDatabaseRanThrough(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pgx", "postgres"} {
		owner, dsn := testkit.MigratedDatabase(t)
		store, err := inbox.NewStore(testkit.Open(t, driver, dsn), inbox.Config{})
		require.NoError(t, err)
		deliver := func(statement, meanwhile string) error {
			e := inbox.Event{Consumer: "books", ID: "e"}
			e.Delivery.Topic = "orders"
			_, err := store.Once(t.Context(), e, inbox.Limits{}, func(ctx context.Context, tx *sql.Tx) error {
				_, _ = tx.ExecContext(ctx, statement) // the fault under test
				testkit.Exec(t, owner, meanwhile)
				return nil
			})
			return err
		}
		const closes, nothing = "select pg_terminate_backend(pg_backend_pid())", "select"
		require.ErrorIs(t, deliver(closes, nothing), inbox.ErrInfrastructure, "the database's past is unknown")
		err = deliver(closes, nothing)
		require.ErrorContains(t, err, "cancelled statement")
		require.False(t, inbox.IsInfrastructure(err))

		require.ErrorIs(t, deliver(closes, "delete from millrace.incarnation"), inbox.ErrInfrastructure, "a crash or a failover empties that table")
		require.ErrorIs(t, deliver(closes, "alter function millrace.anchor rename to away"), inbox.ErrInfrastructure, "the database gives no answer")
		require.NoError(t, deliver(nothing, nothing))
	}
}
