//go:build gate

package migrations_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestUpFourTimesAtOnceThroughAPoolerLeavesNoLock(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	testkit.Exec(t, db, `do $$ begin execute format('alter database %I set default_transaction_isolation = serializable', current_database());
		execute format('alter database %I set lock_timeout = 100', current_database()); end $$`)
	pooled := testkit.PgBouncer(t, dsn)
	ctx, cancel := context.WithTimeout(t.Context(), 6*testTimeout)
	defer cancel()
	done := make(chan error, 4)
	for range 2 {
		for driver, options := range map[string]string{"postgres": "", "pgx": "&default_query_exec_mode=exec"} {
			through := testkit.Open(t, driver, pooled+options)
			go func() { done <- migrations.Up(ctx, through, migrations.Config{}) }()
		}
	}
	for range 4 {
		require.NoError(t, <-done)
	}
	require.Equal(t, newest+1, testkit.Scan[int](t, db, "select count(*) from millrace.schema_version"))
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from pg_locks join pg_database d on d.oid = database where datname = current_database() and locktype = 'advisory'"))
}

// When one backend dies, the server recovers without a new start time.
func TestCrashRecoveryChangesTheAnchorAndKeepsCommittedEvents(t *testing.T) {
	t.Parallel()
	server := testkit.StartPostgres(t, "synchronous_commit=off", "wal_writer_delay=10s", "fsync=off")
	db := testkit.Open(t, "postgres", server.DSN())
	db.SetMaxOpenConns(1)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	testkit.Exec(t, db, "checkpoint")
	const startTime = "select pg_postmaster_start_time()::text"
	started := testkit.Scan[string](t, db, startTime)
	seen := []string{testkit.Scan[string](t, db, "select millrace.anchor()")}
	for crash := 1; crash <= 2; crash++ {
		witness, err := testkit.Open(t, "postgres", server.DSN()).Conn(t.Context())
		require.NoError(t, err)
		testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values (gen_random_uuid(), 'orders')")
		testkit.Kill(t, testkit.Scan[int](t, db, "select pg_backend_pid()"))
		require.Eventually(t, func() bool { return witness.PingContext(t.Context()) != nil }, testTimeout, pollInterval)
		require.Eventually(t, func() bool { return db.Ping() == nil }, 6*testTimeout, 10*pollInterval)

		require.Equal(t, started, testkit.Scan[string](t, db, startTime))
		require.NotContains(t, seen, testkit.Scan[string](t, db, "set transaction read only; select millrace.anchor()"))
		anchor := testkit.Scan[string](t, db, "select millrace.anchor()")
		require.NotContains(t, seen, anchor)
		require.Equal(t, anchor, testkit.Scan[string](t, db, "select millrace.anchor()"))
		require.Equal(testkit.Promise(t), crash, testkit.Scan[int](t, db, "select count(*) from millrace.outbox"))
		seen = append(seen, anchor)
	}
}

func TestUpWarnsOfAnEncodingByName(t *testing.T) {
	t.Parallel()
	for _, encoding := range []string{"LATIN1", "SQL_ASCII"} {
		logger := watermill.NewCaptureLogger()
		db := testkit.Open(t, "postgres", testkit.DSNWithEncoding(t, encoding))
		require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Logger: logger}))
		warnings := logger.Captured()[watermill.ErrorLogLevel]
		require.Len(t, warnings, 1)
		require.ErrorContains(t, warnings[0].Err, encoding)
	}
}
