package tables

import (
	"database/sql"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// caughtUpRelay reads through a pool, and has read everything so far.
type caughtUpRelay struct {
	reader Reader
	engine *engine.Engine
}

func newCaughtUpRelay(t *testing.T, owner, pool *sql.DB) caughtUpRelay {
	t.Helper()
	register := enterRelay(t, owner)
	r := caughtUpRelay{NewReader(pool, nil, postgres.DefaultSchema, register.Anchor), testEngine()}
	for _, s := range claimAll(t, register) {
		adopt(r.engine, s.Token, s.Main.Read, 0)
	}
	p, _ := r.engine.PlanRead()
	res, err := r.reader.read(t.Context(), p)
	require.NoError(t, err)
	r.engine.Take(p, res)
	return r
}

// start begins a read. The function that it returns waits for the events' ids.
func (r caughtUpRelay) start(t *testing.T) func() []string {
	t.Helper()
	p, _ := r.engine.PlanRead()
	require.True(t, p.CaughtUp)
	var res engine.ReadResult
	read, failure := r.reader.PlanRecent(p), make(chan error, 1)
	go func() {
		var err error
		res, err = read(t.Context())
		failure <- err
	}()
	return func() []string {
		require.NoError(t, testkit.Receive(t, failure))
		found := ids(res.Items)
		r.engine.Take(p, res)
		return found
	}
}

// session returns a pool of one connection that prepares nothing, with a setting.
func session(t *testing.T, driver, dsn, setting string) *sql.DB {
	t.Helper()
	if driver == "pgx" {
		dsn += "&default_query_exec_mode=cache_describe"
	}
	pool := testkit.Open(t, driver, dsn)
	pool.SetMaxOpenConns(1)
	testkit.Exec(t, pool, "set "+setting)
	return pool
}

func insertEvent(t *testing.T, on testkit.Querier, id string) {
	t.Helper()
	testkit.Exec(t, on, `insert into millrace.outbox (event_id, topic, partition_key) values ($1, 'orders', 'key')`, id)
}

// If this fails, add a migration. If the rows change too, give the function another name, because older relays still call this one.
func TestTheFunctionHasTheTextOfTheStatement(t *testing.T) {
	t.Parallel()
	words := func(text string) string {
		return strings.Join(strings.Fields(regexp.MustCompile(`(?m)^--.*$`).ReplaceAllString(text, "")), " ")
	}
	body := testkit.Scan[string](t, testkit.Migrated(t), `select prosrc from pg_proc where oid = 'millrace.read_recent'::regproc`)
	require.Equal(t, "begin return query "+words(loadSQL(readRecentSQL, postgres.DefaultSchema))+"; end", words(body))
}

func TestOnlyAPoolThatPreparesNothingCallsTheFunction(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	r := newCaughtUpRelay(t, db, db)
	testkit.Exec(t, db, "drop function millrace.read_recent") // so each call is noted
	own := NewDirect(dsn, nil)
	defer own.Close()
	for _, c := range []struct {
		driver, option string
		direct         *Direct
		calls          bool
	}{
		{"postgres", "", nil, true}, {"postgres", "&binary_parameters=yes", nil, true}, {"postgres", "", own, false},
		{"pgx", "", nil, false}, {"pgx", "&default_query_exec_mode=exec", nil, true},
	} {
		r.reader = NewReader(testkit.Open(t, c.driver, dsn+c.option), c.direct, postgres.DefaultSchema, r.reader.anchor)
		require.Empty(t, r.start(t)())
		require.Equal(t, c.calls, r.reader.function.refused.Load() != nil, c)
	}
}

// An event commits while the read waits for a table: that of events before the function's statement begins, or the one that anchor reads
// while the statement runs. A snapshot that is newer than the rows would lose that event, and an older one would repeat it.
func TestTheFunctionReturnsTheSnapshotOfItsRows(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	r := newCaughtUpRelay(t, db, db)
	for _, driver := range []string{"postgres", "pgx"} {
		for _, level := range []string{"read committed", "repeatable read", "serializable"} {
			pool := session(t, driver, dsn, "default_transaction_isolation = '"+level+"'")
			r.reader = NewReader(pool, nil, postgres.DefaultSchema, r.reader.anchor)
			for _, table := range []string{"outbox", "incarnation"} {
				id := strings.Join([]string{driver, strings.Fields(level)[0], table}, "-")
				insertEvent(t, db, id+"-before")
				tx := testkit.Begin(t, db)
				insertEvent(t, tx, id)
				testkit.Exec(t, tx, "lock table millrace."+table)
				first := r.start(t)
				testkit.AwaitLocks(t, db, 1)
				require.NoError(t, tx.Commit())
				found := first()
				require.Equal(testkit.Promise(t), []string{id + "-before", id}, append(found, r.start(t)()...))
			}
			require.Nil(t, r.reader.function.refused.Load())
		}
	}
}

func TestLargeEventsNeedNoTemporaryFile(t *testing.T) {
	t.Parallel()
	for _, size := range []int{functionBytes - 100, 2 * functionBytes} {
		db, dsn := testkit.MigratedDatabase(t)
		r := newCaughtUpRelay(t, db, session(t, "pgx", dsn, "temp_file_limit = 0"))
		testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, payload)
			select 'id-' || n, 'orders', 'key-' || n, repeat('x', $2)::bytea from generate_series(1, $1) n`, rangeLimit-1, size)
		require.Len(t, r.start(t)(), rangeLimit-1)
	}
}

func TestARelayReadsWithoutTheFunctionUntilItIsBack(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	role := testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Relay))
	name := testkit.Scan[string](t, role, "select current_user")
	r := newCaughtUpRelay(t, db, role)
	for id, change := range map[string]struct{ there, back string }{
		"missing":   {"alter function millrace.read_recent rename to gone", "alter function millrace.gone rename to read_recent"},
		"forbidden": {"revoke all on function millrace.read_recent from " + name, "grant execute on function millrace.read_recent to " + name},
	} {
		testkit.Exec(t, db, change.there)
		insertEvent(t, db, id)
		require.Equal(testkit.Promise(t), []string{id}, r.start(t)())
		refused := r.reader.function.refused.Load()
		require.NotNil(t, refused)
		require.Empty(t, r.start(t)())
		require.Same(t, refused, r.reader.function.refused.Load(), "the function is not tried at each read")

		*refused = refused.Add(-functionPause - time.Second)
		require.Empty(t, r.start(t)())
		again := r.reader.function.refused.Load()
		require.NotSame(t, refused, again, "it is tried after the pause")

		testkit.Exec(t, db, change.back)
		*again = *refused
		require.Empty(t, r.start(t)())
		require.Same(t, again, r.reader.function.refused.Load())
	}
}

// A session keeps the function's plan. The read finds a late event, for which it also looks at receipts and parked events.
func TestTheFunctionReadsFewRowsWhateverTheStatistics(t *testing.T) {
	t.Parallel()
	const analyze = `vacuum analyze millrace.outbox, millrace.outbox_receipt_batch, millrace.outbox_parked`
	db := testkit.Migrated(t)
	conn, err := db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	rowsRead := func(id string) int {
		const sum = `select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class
			where relnamespace = 'millrace'::regnamespace and relname ~ '^outbox' and relname !~ '^outbox_(shard|control)'`
		snapshot := testkit.Scan[string](t, db, `select pg_current_snapshot()::text`)
		insertEvent(t, db, id)
		tx, err := conn.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		before := testkit.Scan[int](t, tx, sum)
		require.Equal(t, 1, testkit.Scan[int](t, tx,
			`select count(packed) from millrace.read_recent($1, array_fill(1, '{64}'), array_fill(1e9::bigint, '{64}'), 1000, $2)`, snapshot, rangeLimit))
		after := testkit.Scan[int](t, tx, sum)
		require.NoError(t, tx.Rollback())
		return after - before
	}
	testkit.Exec(t, db, analyze)
	require.Positive(t, rowsRead("empty"))
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key) select 'id-' || n, 'orders', 'key' from generate_series(1, 2000) n`)
	testkit.Exec(t, db, `insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], array[-1], array[-1], array[1], 1 from millrace.outbox where position <= 1000`)
	testkit.Exec(t, db, `insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks)
		select shard, position, event_id, topic, 'discarded', false from millrace.outbox where position > 1000`)
	require.Less(t, rowsRead("stale"), 10)
	testkit.Exec(t, db, analyze)
	require.Less(t, rowsRead("fresh"), 10)
}
