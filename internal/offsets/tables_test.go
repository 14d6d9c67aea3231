package offsets_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/offsets/tables"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// handled adds the inbox rows of some offsets, from some days ago.
func handled(t *testing.T, db *sql.DB, from, to, daysAgo int) {
	t.Helper()
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, kafka_partition, kafka_offset, created_at)
		select 'books', gen_random_uuid(), 'done', 'orders', '', 0, n, now() - $3::int * interval '1 day' from generate_series($1::int, $2::int - 1) n`, from, to, daysAgo)
}

// purge deletes rows as a cleaner does.
func purge(t *testing.T, db *sql.DB, where string) {
	t.Helper()
	testkit.Exec(t, db, "begin; update millrace.retention_control set name = 'cleaner'; delete from millrace.inbox where "+where+"; commit")
}

func marks(t *testing.T, db *sql.DB) string {
	t.Helper()
	return testkit.Scan[string](t, db, `select string_agg(concat_ws(' ', nullif(topic_id, ''), kafka_partition, below, jsonb_path_query_array(steps, '$[*].below')), '; '
		order by topic_id) from millrace.inbox_purged`)
}

func TestMarksAndSkipsFollowTheRecordsToAMirror(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.inbox_offset values ('books', 'orders', 0, 'a', 900, 0);
		insert into millrace.inbox_skip values ('books', 'orders', 'a', 0, 800, 810, 'reset')`)
	handled(t, db, 0, 900, 1)
	purge(t, db, "kafka_offset < 700")

	table := tables.New(testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Consumer)), "millrace")
	mirror := offsets.Topic{Consumer: "books", Name: "orders", ID: "b"}
	startAt := func(c offsets.Commit) (offsets.State, offsets.Start) {
		state, err := table.Load(t.Context(), mirror)
		require.NoError(t, err)
		c.Database = state.Database
		return state, state.Start(offsets.Partition{TopicID: "b", Commit: c, Copy: offsets.None})
	}
	state, start := startAt(offsets.Commit{At: 850, Made: 950, Stored: 950, TopicID: "a"})
	require.EqualValues(t, 800, start.At)
	for range 2 {
		require.NoError(t, table.Recover(t.Context(), mirror, []offsets.Recovery{*start.Recovery}))
		require.NoError(t, table.Begin(t.Context(), mirror, state.Incarnation, []offsets.Beginning{start.Beginning}))
	}
	require.Equal(t, "a 0 700 [700]; b 0 600 [600]", marks(t, db))
	require.Equal(t, "moved 0 800, reset 700 710", testkit.Scan[string](t, db,
		"select string_agg(concat_ws(' ', reason, from_offset, to_offset), ', ' order by from_offset) from millrace.inbox_skip where topic_id = 'b'"))

	purge(t, db, "kafka_offset < 750")
	require.Equal(t, "-1 0 [0]; a 0 700 [700]; b 0 650 [650]", marks(t, db), "rows from before the move still raise the mark")
	_, start = startAt(offsets.Commit{At: offsets.None})
	require.EqualValues(t, 650, start.At)
}

func TestAMarkHasAStepForEachTopicUnderItsID(t *testing.T) {
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "insert into millrace.inbox_offset values ('books', 'orders', 0, '00', 10, 0)")
	handled(t, db, 0, 100, 9)
	handled(t, db, 100, 200, 8)
	handled(t, db, 0, 10, 1)
	purge(t, db, "created_at < now() - interval '200 hours'")
	require.Equal(t, "00 0 100 [100]", marks(t, db))
	purge(t, db, "true")
	require.Equal(t, "00 0 200 [10, 200]", marks(t, db))
}
