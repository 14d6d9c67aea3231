//go:build gate

package migrations_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestUpgradeFromEachVersionKeepsEveryRow(t *testing.T) {
	t.Parallel()
	const firstPassingOn = 46 // before that migration, a role can still have the privileges of lastGranted
	for version := released; version <= newest; version++ {
		t.Run(fmt.Sprint(version), func(t *testing.T) {
			t.Parallel()
			db, dsn := databaseAt(t, version)
			fill(t, db)
			var roles migrations.Roles
			if version >= lastGranted && version < firstPassingOn {
				roles = grantAsBefore(t, db, dsn)
			}
			// The queries name the columns of this version, so that added columns do not count as a change.
			queries := strings.Split(testkit.Scan[string](t, db, `select string_agg(q, ';') from (
				select format('select %s from %s', string_agg(quote_ident(attname), ', '), c.oid::regclass) as q
				  from pg_class c join pg_attribute on attrelid = c.oid and attnum > 0 and not attisdropped
				 where relnamespace = 'millrace'::regnamespace and relkind = 'r' and relname <> 'schema_version' group by c.oid) tables`), ";")
			const files = "select concat_ws(' ', pg_relation_filenode('millrace.outbox'), pg_relation_filenode('millrace.inbox'), pg_relation_filenode('millrace.audit'))"
			before, stored := contents(t, db, queries), testkit.Scan[string](t, db, files)

			require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
			require.Equal(t, newest, testkit.Scan[int](t, db, "select max(version_id) from millrace.schema_version"))
			require.Equal(t, before, contents(t, db, queries))
			require.Equal(t, stored, testkit.Scan[string](t, db, files), "no big table is rewritten")
			if roles != nil {
				requireGranted(t, db, roles)
			}

			downTo(t, db, version)
			require.Equal(t, before, contents(t, db, queries))
		})
	}
}

func TestDecisionsSurviveDownAndUp(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	fill(t, db)
	queries := []string{
		"table millrace.ledger_explanation", "table millrace.retention_consumer", "table millrace.outbox_pause", "table millrace.outbox_cleaned",
		"table millrace.retention_archive",
		"table millrace.erased_event", "table millrace.ledger_control", "table millrace.external_effect", "select topic, partitions, confirmed_at from millrace.outbox_topic",
		"select topic, event_type, key, due_at, event_id, payload, metadata from millrace.outbox_timer",
		"select event_id, owner from millrace.outbox_parked where state = 'discarded'",
		"table millrace.inbox_subscription", "table millrace.retention_topic",
		"select event_id, state, owner, corrected_by from millrace.inbox where event_id in ('dead', 'superseded', 'discarded')",
	}
	before := contents(t, db, queries)
	const kept = "select count(*) from pg_tables where tablename like 'kept%'"
	downTo(t, db, 2)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	require.Equal(t, before, contents(t, db, queries))
	require.Zero(t, testkit.Scan[int](t, db, kept))

	downTo(t, db, 0)
	require.Zero(t, testkit.Scan[int](t, db, kept), "decisions end with their events")
}

func TestUpgradeMarksConsumersWhoseRowsMayHaveGoneWithoutATrace(t *testing.T) {
	t.Parallel()
	db, _ := databaseAt(t, 26)
	testkit.Exec(t, db, `update millrace.ledger_control set consumed_until = now();
		insert into millrace.retention_consumer (consumer, topic) values ('untraced', 'orders'), ('young', 'orders'), ('marked', 'orders');
		insert into millrace.inbox_offset values ('young', 'orders', 0, 'ab', 7);
		insert into millrace.inbox_purged values ('marked', 'orders', '', 0, 5, 6)`)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	require.Equal(t, "marked 0 6, untraced -1 0", testkit.Scan[string](t, db,
		"select string_agg(concat_ws(' ', consumer, kafka_partition, steps -> 0 -> 'below'), ', ' order by consumer) from millrace.inbox_purged"))
}

func TestUpgradeExplainsPassedOffsetsAndGivesEveryBackupTheSameID(t *testing.T) {
	t.Parallel()
	db, _ := databaseAt(t, 18)
	testkit.Exec(t, db, "insert into millrace.inbox_offset values ('billing', 'orders', 0, 'ab', 7), ('billing', 'orders', 1, 'ab', 0)")
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	require.Equal(t, "0 0 7 earlier", testkit.Scan[string](t, db,
		"select string_agg(concat_ws(' ', kafka_partition, from_offset, to_offset, reason), ', ') from millrace.inbox_skip"))

	const identity = "select id from millrace.inbox_identity"
	id := testkit.Scan[string](t, db, identity)
	downTo(t, db, released)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	require.Equal(t, id, testkit.Scan[string](t, db, identity))
	require.NotEqual(t, id, testkit.Scan[string](t, testkit.Migrated(t), identity))
}

func TestUpPutsBackTheRowsOfEmptiedTables(t *testing.T) {
	t.Parallel()
	const tables = "select string_agg('millrace.' || tablename, ', ' order by tablename) from pg_tables where schemaname = 'millrace'"
	db, _ := databaseAt(t, released)
	for _, spared := range []string{"", "", "schema_version"} { // the first round also upgrades
		testkit.Exec(t, db, "truncate "+testkit.Scan[string](t, db, tables+" and tablename <> $1", spared)+" restart identity")
		require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
		for table, rows := range map[string]int{"outbox_shard": 4, "outbox_control": 1, "outbox_carrier": 1, "ledger_control": 1, "retention_control": 1, "schema_version": newest + 1} {
			require.Equal(t, rows, testkit.Scan[int](t, db, "select count(*) from millrace."+table), table)
		}
	}
	const marked = "select consumed_until is not null from millrace.ledger_control"
	require.False(t, testkit.Scan[bool](t, db, marked))

	fill(t, db)
	anchor := testkit.Scan[string](t, db, "select millrace.anchor()")
	testkit.Exec(t, db, `update millrace.outbox_shard set frontier_position = 1;
		delete from millrace.outbox_shard where shard = 3; delete from millrace.ledger_control`)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: 4}))
	require.Equal(t, "{1,1,1,0}", testkit.Scan[string](t, db, "select array_agg(frontier_position order by shard) from millrace.outbox_shard"))
	require.True(t, testkit.Scan[bool](t, db, marked), "retention has run, so inbox rows may be gone")
	require.NotEqual(t, anchor, testkit.Scan[string](t, db, "select millrace.anchor()"), "running relays start over")
}

// contents returns the rows of each query as text. A query without rows fails the test.
func contents(t *testing.T, db *sql.DB, queries []string) map[string]string {
	t.Helper()
	rows := map[string]string{}
	for _, query := range queries {
		rows[query] = testkit.Scan[string](t, db, "select string_agg(r::text, ' ' order by r::text) from ("+query+") r")
	}
	return rows
}
