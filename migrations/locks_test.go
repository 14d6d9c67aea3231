package migrations_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// Migrations up to this one were released without the rule against scans, and cannot change.
const lastThatMayScan = 33

// The same holds for the rule against blocking writers. Beside overlapping requests, such a migration never gets its lock.
const lastThatMayBlockWriters = 60

// hold returns an open transaction that has the lock of a write to the table.
func hold(t *testing.T, db *sql.DB, table string) *sql.Tx {
	t.Helper()
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, tx, "lock table millrace."+table+" in row exclusive mode")
	return tx
}

func TestMigrationsKeepTheRulesForLocks(t *testing.T) {
	t.Parallel()
	const (
		tables = "select array_agg(oid)::text from pg_class where relnamespace = 'millrace'::regnamespace and relkind = 'r'"
		locked = `select coalesce(string_agg(relname || case when reads then ' (reads too)' else '' end, ', ' order by relname), '') from (
			select relname, bool_or(mode = 'AccessExclusiveLock') as reads from pg_locks join pg_class on oid = relation
			 where pid = pg_backend_pid() and oid = any($1::text::oid[]) and relname ~ $2 and mode !~ '^(AccessShare|Row|ShareUpdate)' group by relname) l`
		scans = "select sum(seq_scan) from pg_stat_xact_user_tables where relname in ('inbox', 'outbox')"
	)
	db, _ := databaseAt(t, released)
	fill(t, db)
	for version := released + 1; version <= newest; version++ {
		locks, statements, err := migrations.Step(version)
		require.NoError(t, err)
		tx, err := db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		existing, scanned := testkit.Scan[string](t, tx, tables), testkit.Scan[int](t, tx, scans)
		testkit.Exec(t, tx, locks)
		first := testkit.Scan[string](t, tx, locked, existing, "")
		testkit.Exec(t, tx, statements)
		t.Logf("migration %d blocks: %s", version, testkit.Scan[string](t, tx, locked, existing, ""))
		require.Equal(t, testkit.Scan[string](t, tx, locked, existing, "^(inbox|external_)"), first,
			"migration %d takes its consumers' tables first, and no others", version)
		if version > lastThatMayScan {
			require.Equal(t, scanned, testkit.Scan[int](t, tx, scans), "migration %d scans inbox or outbox", version)
		}
		if version > lastThatMayBlockWriters {
			require.Empty(t, testkit.Scan[string](t, tx, locked, existing, "^(outbox(_timer|_series|_copy)?|aggregate_version)$"),
				"migration %d blocks the requests that publish", version)
		}
		require.NoError(t, tx.Commit())
	}
}
