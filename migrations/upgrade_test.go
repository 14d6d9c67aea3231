package migrations_test

import (
	"database/sql"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// released is the version of 0.1.0. Users can have it, or any later one.
const released = 13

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

// databaseAt returns a database with four shards that has never had a later version.
func databaseAt(t *testing.T, version int) (*sql.DB, string) {
	t.Helper()
	script, err := migrations.SQL(migrations.Config{Shards: 4})
	require.NoError(t, err)
	last := fmt.Sprintf("is_applied) values (%d, true);", version)
	script, _, found := strings.Cut(script, last)
	require.True(t, found)
	db, dsn := testkit.Database(t)
	testkit.Exec(t, db, script+last)
	return db, dsn
}

func downTo(t *testing.T, db *sql.DB, version int) {
	t.Helper()
	for range newest - version {
		require.NoError(t, migrations.Down(t.Context(), db, migrations.Config{}))
	}
}

// fill gives every table a row.
func fill(t *testing.T, db *sql.DB) {
	t.Helper()
	rows, err := os.ReadFile("testdata/rows.sql")
	require.NoError(t, err)
	testkit.Exec(t, db, string(rows))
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
