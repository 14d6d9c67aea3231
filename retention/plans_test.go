package retention_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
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
