//go:build gate

package tables

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// A stored frontier may lag hours behind. The relay skips the sent and given-up events above it in bounded steps.
func TestResumingPassesOverWhatHasAReceiptInWindows(t *testing.T) {
	db := testkit.Migrated(t)
	const window, events = 5_000, 11_000
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key)
		select 'id-' || n, 'orders', 'key' from generate_series(1, $1) n`, events)
	testkit.Exec(t, db, `insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], array[-1], array[-1], array[1], 1 from millrace.outbox where position not in (7, 6000, 7000, $1)`, events)
	testkit.Exec(t, db, `insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks)
		select shard, position, event_id, topic, 'discarded', false from millrace.outbox where position = 7000`)
	shards := claimAll(t, enterRelay(t, db))
	n := testkit.Scan[int16](t, db, `select min(shard) from millrace.outbox`)
	e := testEngine()
	e.Window = window
	adopt(e, shards[n].Token, shards[n].Main.Read, shards[n].Main.ResumeTo)
	require.EqualValues(t, events-1, e.Shards[n].Main.ResumeTo, "up to the highest position that has a receipt")
	// A receipt that came later, below that: passed over.
	testkit.Exec(t, db, `insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version) values ($1, 0, '{7}', '{-1}', '{-1}', '{1}', 1)`, n)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key) values ('new', 'orders', 'key')`)

	reader := NewReader(db, nil, postgres.DefaultSchema, testkit.Scan[string](t, db, `select millrace.anchor()`))
	var sent []string
	reads := 0
	for more := true; more; reads++ {
		p, ok := e.PlanRead()
		require.True(t, ok)
		before := e.Shards[n].Main.Read.Position
		res, err := reader.read(t.Context(), p)
		require.NoError(t, err)
		require.Zero(t, res.Late)
		more = e.Take(p, res)
		require.LessOrEqual(t, e.Shards[n].Main.Read.Position-before, int64(window))
		for b := e.NextBatch(someTime); b != nil; b = e.NextBatch(someTime) {
			sent = append(sent, ids(b.Items)...)
			end(e, b, make([]error, b.Len())...)
		}
		settleAll(e)
		require.Equal(t, e.Shards[n].Main.Read, e.Shards[n].Main.Settled, "each step can be stored")
		require.Less(t, reads, 20)
	}
	require.Equal(testkit.Promise(t), []string{"id-6000", "id-11000", "new"}, sent)
	require.Zero(t, e.Shards[n].Main.ResumeTo)
}

func settleAll(e *engine.Engine) {
	mine := map[int16]bool{}
	for n := range e.Shards {
		mine[n] = true
	}
	e.Settled(e.PlanSettle(1000), mine)
}

// The plan is made once, perhaps while the tables are empty and known to be, and has to do when they have grown.
func TestPlanMadeWhileTheTablesWereEmptyReadsNoWholeTable(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `vacuum analyze millrace.outbox, millrace.outbox_receipt_batch, millrace.outbox_parked`)
	own := NewDirect(dsn, nil)
	defer own.Close()
	require.Equal(t, "off", testkit.Scan[string](t, own.db, "show jit"), "compiling takes longer than running")
	args := literals(t, []any{[]int64{1}, []int64{0}, []int64{1}, []string{"1:1:"}, []int64{10}, []int64{engine.ResumeWindow}, 1 << 30, engine.LateLimit, rangeLimit,
		[]string{""}, []string{""}, []int64{0}, 1 << 30})
	testkit.Exec(t, own.db, "prepare trap as "+loadSQL(readSQL, postgres.DefaultSchema))
	testkit.Exec(t, own.db, "execute trap("+args+")")
	insertEvents(t, db, 1000)
	testkit.Exec(t, db, `insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version) select shard, position >> 10, array[position], array[-1], array[-1], array[1], 1 from millrace.outbox`)
	plan := strings.Join(testkit.Column[string](t, own.db, "explain execute trap("+args+")"), "\n")
	require.Contains(t, plan, "outbox_receipt_batch_pkey")
	require.NotRegexp(t, `Seq Scan on (outbox|outbox_receipt_batch|outbox_parked) `, plan)
	require.NotContains(t, plan, `Index Cond: ("position" = `, "all of an index that begins with another column")
}

func TestTheQuickReadUsesItsIndexWhateverTheStatistics(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	own := NewDirect(dsn, nil)
	defer own.Close()
	testkit.Exec(t, own.db, "prepare quick as "+loadSQL(readQuickSQL, postgres.DefaultSchema))
	for range 2 { // empty, and then with one xid in every row
		testkit.Exec(t, db, "vacuum analyze millrace.outbox")
		plan := strings.Join(testkit.Column[string](t, own.db, "explain execute quick('1:1:', '{0}', 1000, 200)"), "\n")
		require.Contains(t, plan, "outbox_xid_position_idx")
		require.NotContains(t, plan, "Sort")
		testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic) select gen_random_uuid(), 'orders' from generate_series(1, 2000)`)
	}
}

func TestEventsAreReadIfTheDirectAddressLeadsToAPooler(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	r := newQuickRelay(t, db, testkit.PgBouncer(t, dsn))
	insertEvent(t, db, "a")
	require.Equal(testkit.Promise(t), []string{"a"}, r.start(t)())
	promote(t, db)
	_, err := r.readRecent(t)
	require.ErrorIs(t, err, ErrAnchor)
}

func literals(t *testing.T, args []any) string {
	t.Helper()
	list := make([]string, len(args))
	for n, arg := range args {
		switch arg := arg.(type) {
		case nil:
			list[n] = "null"
		case string:
			list[n] = pq.QuoteLiteral(arg)
		case []int64, []string, []bool:
			text, err := pq.Array(arg).Value()
			require.NoError(t, err)
			list[n] = pq.QuoteLiteral(text.(string))
		default:
			list[n] = fmt.Sprint(arg)
		}
	}
	return strings.Join(list, ", ")
}
