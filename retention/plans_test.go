package retention_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

// A pass must read only the old outcomes of external calls, however large the table is.
func TestAPassLooksAtOldOutcomesOfCallsAlone(t *testing.T) {
	t.Parallel()
	const all, old = 20000, 100
	db := testkit.Migrated(t)
	conn, err := db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	exec := func(statement string) {
		t.Helper()
		_, err := conn.ExecContext(t.Context(), statement)
		require.NoError(t, err, statement)
	}
	exec(`insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, begun_at, done_at)
	      select 'c' || n % 3, 'e' || n, 's', 'k', 'done', at, at
	        from generate_series(1, 20000) n, lateral (select clock_timestamp() - case when n % 200 = 0 then 40 else 20 end * interval '1 day' as at) t`)
	content, err := os.ReadFile("sql/effects.sql")
	require.NoError(t, err)
	statement := strings.ReplaceAll(string(content), "{{schema}}", "millrace")
	for _, analyzed := range []bool{false, true} {
		if analyzed {
			exec("analyze")
		}
		for _, mode := range []string{"force_custom_plan", "force_generic_plan"} {
			exec("begin; set local plan_cache_mode = " + mode)
			exec("prepare page as " + statement)
			last := "''"
			for _, rows := range []int{60, 40} {
				call := "execute page(" + last + ", 60, clock_timestamp() - interval '30 days', true)"
				testkit.NoNodeLooksAtMore(t, conn, call, all/20, mode, ", analyzed: ", analyzed)
				var seen, gone, stay int
				var place string
				require.NoError(t, conn.QueryRowContext(t.Context(), call).Scan(&seen, &place, &gone, &stay))
				require.Equal(t, []int{rows, rows, 0}, []int{seen, gone, stay})
				last = "'" + place + "'"
			}
			exec("deallocate page; rollback")
		}
	}
	require.Less(t, 2*old, all/20, "the bound tells what is old from the table")
}

func TestNoPlanOfACleanerIsCompiledForWhichThatTakesLongerThanTheBatch(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.exec(`create function compiled() returns void language plpgsql as $$
		begin
		  if current_setting('jit')::boolean then raise 'a plan may be compiled'; end if;
		end $$`)
	r.exec(`create function refuse() returns trigger language plpgsql as 'begin perform compiled(); return old; end'`)
	r.exec(`create trigger refuse before delete on millrace.inbox for each row execute function refuse()`)
	r.written("old", 20, 30*day)
	r.sent("old%")
	r.consumed("projector", "old%", 30*day)
	r.reconciled()
	// Events are judged under this one.
	r.exec(`alter function millrace.anchor() rename to incarnation`)
	r.exec(`create function millrace.anchor() returns text language sql volatile as 'select compiled(); select millrace.incarnation()'`)
	planned, err := r.cleaner(retention.Config{}).Plan(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 20, planned.Deleted["outbox"])
	require.EqualValues(t, 20, r.clean(retention.Config{}).Deleted["outbox"])
	require.EqualValues(t, 20, r.clean(retention.Config{}).Deleted["inbox"])
}
