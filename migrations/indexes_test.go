package migrations_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestAnInterruptedIndexIsNamedWithItsRemedy(t *testing.T) {
	t.Parallel()
	const remedy = "REINDEX INDEX CONCURRENTLY millrace.outbox_timer_refused_idx"
	db, dsn := databaseAt(t, 31)
	operator := testkit.Open(t, "postgres", dsn)
	operator.SetMaxOpenConns(1)
	testkit.Exec(t, operator, "set lock_timeout = 50")
	interrupt := func() {
		writer := hold(t, db, "outbox_timer")
		_, err := operator.ExecContext(t.Context(), "create index concurrently outbox_timer_refused_idx on millrace.outbox_timer (due_at) where failures > 0")
		require.Equal(t, postgres.LockNotAvailable, postgres.State(err))
		require.NoError(t, writer.Rollback())
	}

	interrupt()
	require.ErrorContains(t, migrations.Up(t.Context(), db, migrations.Config{}), remedy)
	_, err := db.ExecContext(t.Context(), scriptFrom(t, 31))
	require.ErrorContains(t, err, remedy)
	testkit.Exec(t, db, remedy)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))

	testkit.Exec(t, db, "drop index millrace.outbox_timer_refused_idx")
	interrupt() // as if an older migrator had accepted it
	logger := watermill.NewCaptureLogger()
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Logger: logger}))
	require.ErrorContains(t, logger.Captured()[watermill.ErrorLogLevel][0].Err, remedy)
}
