//go:build gate

package inbox_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestAnEventBehindAPoolerWaitsForTheMigrationOfItsSchema(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	pooled, schema := testkit.PgBouncer(t, dsn), migrations.Config{Schema: "order"}
	require.NoError(t, migrations.Up(t.Context(), db, schema))
	for driver, option := range map[string]string{"postgres": "&binary_parameters=yes", "pgx": "&default_query_exec_mode=cache_describe"} {
		store, err := inbox.NewStore(testkit.Open(t, driver, pooled+option), inbox.Config{Schema: schema.Schema, NoPrepare: true})
		require.NoError(t, err)
		requireMarked(t, store, paid("before "+driver), inbox.Applied)
		for testkit.Scan[bool](t, db, `select to_regproc('"order".mark_event') is not null`) {
			require.NoError(t, migrations.Down(t.Context(), db, schema))
		}
		_, err = markOnly(t, store, paid(driver))
		require.ErrorIs(t, err, inbox.ErrInfrastructure)
		require.ErrorContains(t, err, "run the migrations first")

		require.NoError(t, migrations.Up(t.Context(), db, schema))
		requireMarked(t, store, paid(driver), inbox.Applied)
		requireMarked(t, store, paid("before "+driver), inbox.Duplicate)
	}
}
