// Slower tests of this package run with: go test -tags gate,full ./outbox/internal/tables

package tables

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// enterRelay enters a relay into the register.
func enterRelay(t *testing.T, db *sql.DB) *Register {
	t.Helper()
	r := NewRegister(db, postgres.DefaultSchema, time.Minute)
	require.NoError(t, r.Enter(t.Context(), "test"))
	return r
}

// claimAll claims every shard that is free, or of a relay among the dead.
func claimAll(t *testing.T, r *Register, dead ...string) map[int16]*engine.Shard {
	t.Helper()
	got, err := r.Claim(t.Context(), uuid.NewString(), 1000, append([]string{}, dead...))
	require.NoError(t, err)
	require.NoError(t, r.Inspect(t.Context(), got))
	e := engine.New(engine.Config{}, -1)
	for _, c := range got {
		e.Adopt(c)
	}
	return e.Shards
}

// insertEvents writes events, id-1 and so on, under keys of their own.
func insertEvents(t *testing.T, db *sql.DB, n int) {
	t.Helper()
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, payload)
		select 'id-' || n, 'orders', 'key-' || n, 'payload' from generate_series(1, $1) n`, n)
}

// items are the events of the table as a relay holds them, acknowledged by the broker.
func items(t *testing.T, db *sql.DB, shards map[int16]*engine.Shard) (items []*engine.Item) {
	t.Helper()
	rows, err := db.QueryContext(t.Context(), `select shard, position, event_id from millrace.outbox order by position`)
	require.NoError(t, err)
	defer rows.Close()
	for rows.Next() {
		i := &engine.Item{Attempts: 1, Receipt: event.Receipt{Partition: 3, Offset: int64(len(items))}}
		require.NoError(t, rows.Scan(&i.Event.Shard, &i.Position, &i.EventID))
		i.Shard = shards[i.Event.Shard]
		items = append(items, i)
	}
	require.NoError(t, rows.Err())
	return items
}

func receiptCount(t *testing.T, db *sql.DB) int {
	t.Helper()
	return testkit.Scan[int](t, db, `select count(*) from millrace.outbox_receipt`)
}

// plan is a read of all the shards.
func plan(shards map[int16]*engine.Shard, wanted int) engine.ReadPlan {
	p := engine.ReadPlan{MaxBytes: 1 << 30, MaxLate: engine.LateLimit}
	for n := range int16(len(shards)) {
		l := shards[n].Main
		p.Lanes, p.Wanted, p.Upto = append(p.Lanes, l), append(p.Wanted, wanted), append(p.Upto, l.Window(engine.ResumeWindow))
		p.Rows += wanted
	}
	return p
}

func ids(items []*engine.Item) []string {
	ids := make([]string, len(items))
	for n, i := range items {
		ids[n] = i.EventID
	}
	return ids
}

func promote(t *testing.T, db *sql.DB) {
	t.Helper()
	testkit.Exec(t, db, fmt.Sprintf(`create or replace function millrace.anchor() returns text language sql volatile as $$ select '%s' $$`, uuid.NewString()))
}

// adopt gives an engine a shard, as a claim does.
func adopt(e *engine.Engine, t engine.Token, stored engine.Frontier, resumeTo int64) {
	e.Adopt(engine.Claimed{Token: t, Frontier: stored, ResumeTo: resumeTo})
}

// quarantine has a relay park events.
func quarantine(db *sql.DB, r *Register, items []*engine.Item) (mine map[int16]bool, err error) {
	var rows []engine.ParkedAs
	for _, i := range items {
		rows = append(rows, engine.ParkedAs{Item: i, State: engine.StateQuarantined, Attempts: 1})
	}
	return NewParker(db, postgres.DefaultSchema, "test", r.Anchor).Write(context.Background(), rows)
}

// duringTakeover has the owner of all shards write while a takeover of them is being committed, and returns the shards it holds then.
func duringTakeover(t *testing.T, db *sql.DB, owner *Register, write func() (mine map[int16]bool, err error)) map[int16]bool {
	t.Helper()
	successor := enterRelay(t, db)
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer tx.Rollback() //nolint:errcheck // nothing is left to roll back unless the test has failed
	taken, err := tx.ExecContext(t.Context(), loadSQL(claimSQL, postgres.DefaultSchema), successor.RelayID, uuid.NewString(), 1000, `{`+owner.RelayID+`}`, successor.Anchor)
	require.NoError(t, err)
	n, err := taken.RowsAffected()
	require.NoError(t, err)
	require.EqualValues(t, 64, n)

	type answer struct {
		mine map[int16]bool
		err  error
	}
	answers := make(chan answer, 1)
	go func() {
		mine, err := write()
		answers <- answer{mine, err}
	}()
	testkit.AwaitLocks(t, db, 1)
	require.NoError(t, tx.Commit())
	got := <-answers
	require.NoError(t, got.err)
	return got.mine
}

func (r Reader) read(ctx context.Context, p engine.ReadPlan) (engine.ReadResult, error) {
	return r.Plan(p)(ctx)
}

var someTime = time.Unix(1_000_000, 0)

func testEngine() *engine.Engine {
	return engine.New(engine.Config{BatchSize: 2000, MaxInFlight: 4, MaxUnsettled: 16_000, MaxUnsettledBytes: 32 << 20}, -1)
}

// end ends a batch with these verdicts.
func end(e *engine.Engine, b *engine.Batch, verdicts ...error) {
	for n, err := range verdicts {
		b.Report(n, event.Receipt{}, err)
	}
	_ = e.BatchEnded(b, someTime)
}

// shardAt returns a shard that has been read up to the position, under a snapshot that sees no event.
func shardAt(n int16, position int64) *engine.Shard {
	e := testEngine()
	adopt(e, engine.Token{Shard: n}, engine.Frontier{Snapshot: "1:1:", Position: position}, 0)
	return e.Shards[n]
}
