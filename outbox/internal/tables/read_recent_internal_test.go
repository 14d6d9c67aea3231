package tables

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// Transactions stay open over reads, roll back, and write large events or many. The relay owns every other shard.
func TestReadingRecentTransactionsFindsWhatSearchingEachShardFinds(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	own := NewDirect(dsn, nil)
	defer own.Close()
	register, e := enterRelay(t, db), testEngine()
	for n, s := range claimAll(t, register) {
		if n%2 == 0 {
			adopt(e, s.Token, s.Main.Read, 0)
		}
	}
	testkit.Exec(t, db, "update millrace.outbox_shard set relay_id = null, claim_id = null where shard = 1")
	reader := NewReader(db, own, postgres.DefaultSchema, register.Anchor)
	onPool := NewReader(testkit.Open(t, "postgres", dsn+"&binary_parameters=yes"), nil, postgres.DefaultSchema, register.Anchor)
	random := rand.New(rand.NewPCG(1, 1))
	var open []*sql.Tx
	caughtUp, late, quickLate := 0, 0, 0
	for round := range 60 {
		open = append(open, testkit.Begin(t, db))
		events, size := 1+random.IntN(12), []int{1, 1, 1, 20_000}[random.IntN(4)]
		if round%20 == 19 {
			events, size = rangeLimit+10, 1
		}
		testkit.Exec(t, open[len(open)-1], `insert into millrace.outbox (event_id, topic, partition_key, payload)
			select $1::text || '-' || n, 'orders', 'key-' || n, decode(repeat(md5(n::text), $3), 'hex') from generate_series(1, $2) n`,
			fmt.Sprint(round), events, size)
		for len(open) > random.IntN(4) {
			n := random.IntN(len(open))
			if random.IntN(8) == 0 {
				require.NoError(t, open[n].Rollback())
			} else {
				require.NoError(t, open[n].Commit())
			}
			open = append(open[:n], open[n+1:]...)
		}
		p, ok := e.PlanRead()
		require.True(t, ok)
		want, err := reader.Plan(p)(t.Context())
		require.NoError(t, err)
		reader.quick.unusual.Store(nil)
		got, err := reader.PlanRecent(p)(t.Context())
		require.NoError(t, err)
		require.False(t, want.Whole)
		want.Whole = got.Whole
		want.Snapshot = got.Snapshot // other tests share the server's transaction ids
		require.Equal(testkit.Promise(t), want, got, "round %d", round)
		require.Equal(t, 1, got.FreeShards)
		if got.Whole {
			caughtUp, late = caughtUp+1, late+got.Late
		}
		if got.Whole && reader.quick.unusual.Load() == nil {
			quickLate += got.Late
		}
		pooled, err := onPool.PlanRecent(p)(t.Context())
		require.NoError(t, err)
		pooled.Snapshot = got.Snapshot
		require.Equal(testkit.Promise(t), want, pooled, "round %d", round)
		e.Take(p, got)
	}
	require.Nil(t, onPool.function.refused.Load())
	require.Greater(t, caughtUp, 40)
	require.Positive(t, late)
	require.Positive(t, quickLate)
}

func TestReadingRecentTransactionsNoticesATakeover(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	first, e := enterRelay(t, db), testEngine()
	for _, s := range claimAll(t, first) {
		adopt(e, s.Token, s.Main.Read, 0)
	}
	reader := NewReader(db, nil, postgres.DefaultSchema, first.Anchor)
	read := func() (engine.ReadPlan, []*engine.Shard) {
		p, _ := e.PlanRead()
		res, err := reader.PlanRecent(p)(t.Context())
		require.NoError(t, err)
		lost, _ := e.TakenOver(p, res)
		e.Take(p, res)
		return p, lost
	}
	p, lost := read()
	require.False(t, p.CaughtUp)
	require.Empty(t, lost)
	claimAll(t, enterRelay(t, db), first.RelayID)
	p, lost = read()
	require.True(t, p.CaughtUp)
	require.Len(t, lost, 64)
}
