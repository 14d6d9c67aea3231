package crash

import (
	"context"
	"io"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/lab"
	"github.com/millrace-go/millrace/outbox"
)

// lateAppendSQL makes the first append outlast its relay's lease and still commit, as on a stalled server.
const lateAppendSQL = `
create sequence lab.appends;
create function lab.stall() returns trigger language plpgsql as $$
begin
  if nextval('lab.appends') = 1 then
    lock lab.outbox_relay in share mode;
    perform pg_sleep(60);
  end if;
  return null;
exception when query_canceled then
  return null;
end $$;
create trigger stall after insert on lab.outbox_log for each row execute function lab.stall()`

func TestALeaseThatRunsOutExplainsADuplicate(t *testing.T) {
	db, dsn := testkit.Database(t)
	s, err := newStage(Config{DB: db, DatabaseURL: dsn, OnPostgres: true, WorkerLog: io.Discard}, "lab")
	require.NoError(t, err)
	defer func() { require.NoError(t, s.clear(t.Context())) }()
	require.NoError(t, s.set(t.Context(), true))
	testkit.Exec(t, db, lateAppendSQL)
	s.ask([]int{0})
	require.NoError(t, s.write(t.Context()))

	require.NoError(t, (&turn{stage: s}).handled(t.Context()))

	h, err := s.history(t.Context())
	require.NoError(t, err)
	require.Positive(t, lab.Count(h).WireDuplicates)
	require.Empty(t, lab.Judge(h))
	result := Result{Observed: map[string]any{}}
	s.reportLeases(&result)
	require.Contains(t, result.Observed, "lost_leases")
}

func TestOnlyALostLeaseIsAFault(t *testing.T) {
	for cause, faults := range map[error]int{outbox.ErrLeaseLost: 1, context.Canceled: 0} {
		synctest.Test(t, func(t *testing.T) {
			s := &stage{}
			leases := leaseWatch{report: s.hear}
			ctx, end := context.WithCancelCause(t.Context())
			leases.watch(ctx)
			leases.watch(ctx)

			end(cause)

			synctest.Wait()
			require.Len(t, s.faults, faults, "%v", cause)
		})
	}
}

func TestOnlyACaseThatTestedNothingRunsAgain(t *testing.T) {
	db, dsn := testkit.Database(t)
	for name, c := range map[string]struct {
		relays, reachedIn, runs int
		violations              []string
		passed                  bool
	}{
		"reached in the second run": {relays: 3, reachedIn: 2, runs: 2, passed: true},
		"never reached":             {relays: 3, runs: 2},
		"no other relay":            {relays: 1, reachedIn: 2, runs: 1},
		"a lost event":              {relays: 3, reachedIn: 2, runs: 1, violations: []string{"lost"}},
	} {
		t.Run(name, func(t *testing.T) {
			runs := 0
			play := func(_ context.Context, _ *stage, _ *rand.Rand, result *Result) error {
				runs++
				result.Reached, result.Violations = runs == c.reachedIn, c.violations
				return nil
			}

			results, err := Run(t.Context(), Config{DB: db, DatabaseURL: dsn, OnPostgres: true, Done: func(Result, int, int) {}},
				[]Case{{Name: migrateCase, Action: Kill, Relays: c.relays, play: play}})

			require.NoError(t, err)
			require.Equal(t, c.runs, runs)
			require.Equal(t, c.passed, results[0].Passed)
		})
	}
}
