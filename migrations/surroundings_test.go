package migrations_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestEveryTableHasAReplicaIdentity(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	fill(t, db)
	testkit.Exec(t, db, "create publication everything for all tables")
	testkit.Exec(t, db, "delete from millrace.outbox_pause")
	require.Empty(t, testkit.Scan[string](t, db, `select coalesce(string_agg(relname, ', '), '') from pg_class
		where relnamespace = 'millrace'::regnamespace and relkind = 'r' and relreplident <> 'f' and pg_get_replica_identity_index(oid) is null`))
}

func TestNoIndexDependsOnTheLocale(t *testing.T) {
	t.Parallel()
	require.Empty(t, testkit.Scan[string](t, testkit.Migrated(t), `select coalesce(string_agg(relname, ', '), '')
		 from pg_index join pg_class c on c.oid = indexrelid join pg_collation l on l.oid = any(indcollation)
		where relnamespace = 'millrace'::regnamespace and collname <> 'C'`))
}

func TestAnchorNeedsNoFunctionThatAProviderRefuses(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	relay := testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Relay))
	const anchor = "select millrace.anchor()"
	before := testkit.Scan[string](t, db, anchor)
	testkit.RefuseWALFunctions(t, db)
	require.Equal(t, before, testkit.Scan[string](t, relay, anchor))

	testkit.Exec(t, db, "alter function pg_control_system() rename to withdrawn")
	db.SetMaxIdleConns(0) // a session remembers built-in functions
	relay.SetMaxIdleConns(0)
	require.Contains(t, testkit.Scan[string](t, relay, anchor), "unknown-")
	require.Equal(t, testkit.Scan[string](t, db, anchor), testkit.Scan[string](t, relay, anchor))
}

func TestCommitsThatOthersActOnAreDurable(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(1)
	testkit.Exec(t, db, "alter table millrace.outbox disable trigger outbox_wake_up")
	for setting, want := range map[string]string{"off": "on", "local": "local", "remote_apply": "remote_apply"} {
		testkit.Exec(t, db, "set synchronous_commit = "+setting)
		for _, statement := range []string{
			"insert into millrace.outbox (event_id, topic) values ('e', 'orders')", "delete from millrace.outbox",
			"insert into millrace.audit (actor, action, subject, reason) values ('a', 'b', 'c', 'd')",
			"update millrace.ledger_run set state = 'done'", "update millrace.outbox_topic set partitions = 2",
		} {
			require.Equal(t, want, testkit.Scan[string](t, db, statement+"; show synchronous_commit"), statement)
			require.Equal(t, setting, testkit.Scan[string](t, db, "show synchronous_commit"), "the session keeps its setting")
		}
	}
}

func TestWritersPassAMigrationThatWaitsForAReader(t *testing.T) {
	t.Parallel()
	db, _ := databaseAt(t, 12) // the next one alters the outbox
	reader, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, reader, "set local application_name = pg_dump; lock table millrace.outbox in access share mode")
	logger := watermill.NewCaptureLogger()
	done := make(chan error, 1)
	go func() { done <- migrations.Up(t.Context(), db, migrations.Config{Logger: logger}) }()
	waits := func() bool {
		return testkit.Scan[bool](t, db, "select exists (select from pg_stat_activity where datname = current_database() and wait_event = 'relation')")
	}
	require.Eventually(t, waits, 6*testTimeout, pollInterval)

	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	_, err = db.ExecContext(ctx, "insert into millrace.outbox (event_id, topic) values ('e', 'orders')")
	require.NoError(t, err)
	require.Eventually(t, waits, 6*testTimeout, pollInterval, "it tries again")
	require.NoError(t, reader.Commit())
	require.NoError(t, <-done)
	require.Contains(t, logger.Captured()[watermill.InfoLogLevel][0].Fields["used_by"], "pg_dump")
}
