package crash

import (
	"cmp"
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/lab"
)

func postgresStage(t *testing.T) *stage {
	t.Helper()
	db, dsn := testkit.Database(t)
	s, err := newStage(Config{DB: db, DatabaseURL: dsn, OnPostgres: true, WorkerLog: io.Discard}, "lab")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.clear(t.Context())) })
	require.NoError(t, s.set(t.Context(), true))
	return s
}

// lossesSQL records a relay that is replaced at the seconds 10, 20 and 30 of 1970, and a pulse without gaps.
const lossesSQL = `
insert into lab_journal.pulse select to_timestamp(n / 10.0) from generate_series(0, 400) n;
insert into lab_journal.renewal select md5(n::text)::uuid, 'relay', to_timestamp(10 * n + s) from generate_series(0, 3) n, generate_series(0, 9) s;
insert into lab_journal.handover select md5(n::text)::uuid, to_timestamp(10 * n + 9.9) from generate_series(0, 2) n`

func TestLeasesAreJudgedByTheLabsOwnRecords(t *testing.T) {
	t.Parallel()
	s := postgresStage(t)
	testkit.Exec(t, s.db, lossesSQL)
	violations := func() []string {
		var result Result
		require.NoError(t, s.reportLeases(t.Context(), &result))
		require.Equal(t, 3, result.LostLeases)
		return result.Violations
	}
	explained := func(firstMS, secondMS int64) bool {
		h, err := s.history(t.Context())
		require.NoError(t, err)
		h.Records = []lab.Record{{Time: time.UnixMilli(firstMS)}, {Time: time.UnixMilli(secondMS)}}
		return !slices.ContainsFunc(lab.Judge(h), func(v lab.Violation) bool { return v.Kind == lab.UnexplainedDuplicate })
	}
	stall := func(second int) {
		testkit.Exec(t, s.db, "delete from lab_journal.pulse where floor(extract(epoch from at)) = $1", second)
	}

	require.True(t, explained(9_500, 10_500), "an arrival under each lease")
	require.False(t, explained(9_500, 9_600), "both before the loss")
	require.False(t, explained(10_500, 10_600), "both after the loss")
	stall(15)
	require.Len(t, violations(), 1, "a stall at another time")
	stall(9)
	require.Empty(t, violations())
	require.True(t, explained(10_500, 10_600), "the stalled server has appended late")

	require.NoError(t, s.journal.Fault(t.Context(), s.db, lab.Fault{From: time.Unix(35, 0), What: "takeover"}))
	for _, of := range []role{writerRole, consumerRole, purgeRole, relayRole} {
		s.recordReport(of, word{Reached: true, At: time.Unix(35, 0)})
		require.Equal(t, of == relayRole, explained(34_000, 36_000), "the fault of a %s", of)
	}

	testkit.Exec(t, s.db, `insert into lab.outbox_relay (relay_id, name, broker, lease_ms, lease_until)
		values (gen_random_uuid(), 'renewed', 'postgres', 3600000, now() + '3 h'), (gen_random_uuid(), 'fresh', 'postgres', 3600000, now() + '1 h')`)
	s.processes = []*process{{spec: workerSpec{Role: relayRole, Name: "renewed"}}, {spec: workerSpec{Role: relayRole, Name: "fresh"}}}
	defer func() { s.processes = nil }()
	require.NoError(t, s.proveLeases(t.Context(), 0))
	require.Equal(t, []string{"lease not kept: fresh: it had 0s to keep one for 1s"}, violations())
}

func TestManyShortDelaysAreAStall(t *testing.T) {
	t.Parallel()
	s := postgresStage(t)
	testkit.Exec(t, s.db, lossesSQL)
	for gapMS, violations := range map[int]int{105: 1, 150: 0} {
		testkit.Exec(t, s.db, "delete from lab_journal.pulse")
		testkit.Exec(t, s.db, "insert into lab_journal.pulse select to_timestamp(ms / 1000.0) from generate_series(0, 40000, $1::integer) ms", gapMS)

		lost, err := s.lostLeases(t.Context())

		require.NoError(t, err)
		require.Len(t, lost.violations(), violations, "a row every %d ms", gapMS)
	}
}

func TestOnlyACaseThatTestedNothingRunsAgain(t *testing.T) {
	db, dsn := testkit.Database(t)
	for name, c := range map[string]struct {
		relays, reachedIn, runs int
		violations              []string
		role                    role
		passed                  bool
	}{
		"reached in the second run": {relays: 3, reachedIn: 2, runs: 2, passed: true},
		"never reached":             {relays: 3, runs: 2},
		"no other relay":            {relays: 1, reachedIn: 2, runs: 1},
		"a writer's point":          {role: writerRole, relays: 3, reachedIn: 2, runs: 1},
		"a consumer's point":        {role: consumerRole, relays: 3, reachedIn: 2, runs: 1},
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
				[]Case{{Name: migrateCase, Action: Kill, Relays: c.relays, role: cmp.Or(c.role, relayRole), play: play}})

			require.NoError(t, err)
			require.Equal(t, c.runs, runs)
			require.Equal(t, c.runs == 2, results[0].SecondTry)
			require.Equal(t, c.passed, results[0].Passed)
		})
	}
}
