//go:build gate

package console_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// The table is never analysed, as after a burst. pg_stat_force_next_flush exists from PostgreSQL 15.
func TestManyTimersAreReadInBoundedSteps(t *testing.T) {
	t.Setenv("MILLRACE_TEST_POSTGRES_VERSION", "15")
	s := &site{t: t, dsn: testkit.StartPostgres(t, "fsync=off", "autovacuum=off").DSN()}
	s.db = testkit.Open(t, "postgres", s.dsn)
	require.NoError(t, migrations.Up(t.Context(), s.db, migrations.Config{}))
	s.db.SetMaxOpenConns(1) // the session that reads also reports
	s.exec(`insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at, aggregate_type, aggregate_id)
		select 'carts', 'timeout-' || n % 3, 'cart-' || n, 't-' || n, now() + n * interval '1 min', 'cart', 'c' || n from generate_series(1, 30000) n`)
	s.serve(s.db, console.Config{})
	rowsRead := func(read func()) int {
		count := func() int {
			s.exec("select pg_stat_force_next_flush()")
			return testkit.Scan[int](t, s.db, "select seq_tup_read + idx_tup_fetch from pg_stat_user_tables where relname = 'outbox_timer'")
		}
		before := count()
		read()
		return count() - before
	}
	for _, clues := range []inspection.Clues{{Key: "cart-1"}, {Aggregate: "cart/c1"}} {
		require.Less(t, rowsRead(func() {
			found, err := inspection.Query{DB: s.db, Schema: "millrace", Clues: clues, Limit: 50}.Timers(t.Context()) // it has time for one step
			require.NoError(t, err)
			require.Len(t, found.Timers, 1, "an index leads to the oldest timer")
		}), 1100)
	}
	require.Less(t, rowsRead(func() { s.get(nextLink.FindStringSubmatch(s.get("timers"))[1]) }), 1000)
}
