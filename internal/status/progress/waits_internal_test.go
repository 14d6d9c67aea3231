package progress

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestTheLongestWaitIsFoundAtABoundedCost(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	// The oldest event has the last key, so counting alone does not reach it. A replayed event has waited only since its replay.
	testkit.Exec(t, db, `alter table millrace.inbox set (autovacuum_enabled = false);
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, key_hash, sequence)
		select 'mail', n, s, 'orders', '', '{}', case when s = 'parked' then now() + interval '1 min' end, int4send(n), n
		  from generate_series(1, 6000) n, lateral (select (array['done', 'parked', 'blocked'])[n % 3 + 1]) state(s);
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, key_hash, record_time, deaths)
		values ('mail', 'oldest', 'parked', 'orders', '', '{}', now() + interval '1 h', '\xff', now() - interval '2 h', 0),
		       ('billing', 'replayed', 'parked', 'orders', '', '{}', now() - interval '2 min', null, now() - interval '9 days', 1)`)
	waits, err := Waits(t.Context(), testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Relay)), "millrace")
	require.NoError(t, err)
	require.Len(t, waits, 2)
	require.Equal(t, []int64{2001, 2000}, []int64{waits[0].Parked, waits[0].Blocked})
	require.Less(t, waits[1].Oldest, time.Hour)
	require.GreaterOrEqual(t, waits[1].Overdue, 2*time.Minute)

	const read = "select sum(pg_stat_get_xact_tuples_returned(oid))::bigint from pg_class where relname like 'inbox%'"
	for _, statistics := range []string{"select 'none'", "analyze millrace.inbox"} {
		testkit.Exec(t, db, statistics)
		tx, err := db.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		var before, after int
		var oldest time.Duration
		require.NoError(t, tx.QueryRow(postgres.Statement("select ("+read+"), {{by_index}}", "millrace")).Scan(&before, new(string)))
		longest := "select max(oldest) from (\n" + postgres.Statement(waitsSQL, "millrace") + "\n) w(consumer, topic, parked, blocked, oldest)"
		require.NoError(t, tx.QueryRow(longest, 100).Scan(&oldest))
		require.NoError(t, tx.QueryRow(read).Scan(&after))
		require.NoError(t, tx.Rollback())
		require.GreaterOrEqual(t, oldest, 2*time.Hour, statistics)
		require.Less(t, after-before, 250, statistics)
	}
}

func TestAReplayedEventWaitsSinceItsLatestReplay(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, created_at)
		values ('mail', 'a', 'dead', 'orders', '', '{}', now() - interval '9 days')`)
	for range 2 {
		testkit.Exec(t, db, "update millrace.inbox set state = 'dead', due_at = null, deaths = deaths + 1")
		require.NoError(t, store.Replay(t.Context(), "mail", "a", inbox.By{Actor: "ann", Reason: "mended"}))
		testkit.Exec(t, db, "update millrace.audit set at = at - interval '1 h'") // the row stays as fresh as after a round
	}
	for _, purpose := range []migrations.Purpose{migrations.Relay, migrations.Consumer, migrations.Operator} {
		waits, err := Waits(t.Context(), testkit.Open(t, "postgres", testkit.As(t, dsn, purpose)), "millrace")
		require.NoError(t, err)
		require.Equal(t, time.Hour, waits[0].Oldest.Truncate(time.Hour), purpose)
	}
}
