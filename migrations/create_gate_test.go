//go:build gate

package migrations_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestSchemasThatAreCreatedAtOnceDoNotFillTheLockTable(t *testing.T) {
	t.Parallel()
	const schemas = 4
	db := testkit.Open(t, "pgx", testkit.StartPostgres(t, "fsync=off", "max_connections=20", "max_locks_per_transaction=64").DSN())
	// Each Up waits at one of its last tables, so that all have their most locks at the same time.
	testkit.Exec(t, db, `create function meet() returns event_trigger language plpgsql set lock_timeout = 0 as $$ begin
			perform pg_advisory_xact_lock_shared(1) from pg_event_trigger_ddl_commands() where object_identity like '%.outbox_kafka';
		end $$;
		create event trigger meet on ddl_command_end when tag in ('CREATE TABLE') execute function meet()`)
	barrier, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, barrier, "select pg_advisory_xact_lock(1)")
	results := make(chan error, schemas)
	for i := range schemas {
		go func() { results <- migrations.Up(t.Context(), db, migrations.Config{Schema: fmt.Sprint("tenant_", i)}) }()
	}
	require.Eventually(t, func() bool {
		return len(results) > 0 || testkit.Scan[int](t, barrier, "select count(*) from pg_locks where not granted") == schemas
	}, 12*testTimeout, 10*pollInterval)
	require.LessOrEqual(t, testkit.Scan[int](t, barrier, "select count(*) from pg_locks"), 20*64, "the server guarantees no more")
	require.NoError(t, barrier.Rollback())
	for range schemas {
		require.NoError(t, <-results)
	}
}

// If this fails, raise the number in sql/room_for_locks.sql.
func TestCreatingASchemaTakesUnderAThousandLocks(t *testing.T) {
	t.Parallel()
	script, err := migrations.SQL(migrations.Config{})
	require.NoError(t, err)
	tx, err := testkit.DB(t).BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, tx, script)
	require.Less(t, testkit.Scan[int](t, tx, "select count(*) from pg_locks where pid = pg_backend_pid()"), 1000)
	require.NoError(t, tx.Rollback())
}

func TestARoleThatCannotSeeTheLocksCreatesASchema(t *testing.T) {
	t.Parallel()
	i := newInstall(t, "millrace")
	i.exec("revoke select on pg_locks from public")
	i.upgrade(byUp(t), i.as(i.owner), 0)
}
