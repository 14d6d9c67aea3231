package tables

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// newQuickRelay returns a relay whose next read is a quick one.
func newQuickRelay(t *testing.T, db *sql.DB, direct string) caughtUpRelay {
	t.Helper()
	r := newCaughtUpRelay(t, db, db)
	own := NewDirect(direct, nil)
	t.Cleanup(own.Close)
	r.reader = NewReader(db, own, postgres.DefaultSchema, r.reader.anchor)
	require.Empty(t, r.start(t)())
	return r
}

// fullReads counts the runs of readRecentSQL on the relay's own connection, which must not have failed.
func (r caughtUpRelay) fullReads(t *testing.T) int {
	t.Helper()
	require.Zero(t, r.reader.direct.again)
	return testkit.Scan[int](t, r.reader.direct.db, `select generic_plans from pg_prepared_statements where statement = $1`, r.reader.recent)
}

func (r caughtUpRelay) readRecent(t *testing.T) (engine.ReadResult, error) {
	t.Helper()
	p, _ := r.engine.PlanRead()
	return r.reader.PlanRecent(p)(t.Context())
}

func TestOrdinaryEventsNeedOnlyTheQuickRead(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	db, dsn := testkit.MigratedDatabase(t)
	r := newQuickRelay(t, db, testkit.As(t, dsn, migrations.Relay))
	before := r.fullReads(t)
	late, nested := testkit.Begin(t, db), testkit.Begin(t, db)
	insertEvent(t, late, "late")
	testkit.Exec(t, nested, "savepoint s")
	insertEvent(t, nested, "nested")
	require.NoError(t, nested.Commit())
	require.Equal(testkit.Promise(t), []string{"nested"}, r.start(t)())
	require.NoError(t, late.Commit())
	require.Equal(testkit.Promise(t), []string{"late"}, r.start(t)())
	require.Empty(t, r.start(t)())
	require.Equal(t, before, r.fullReads(t))
}

func TestAnUnusualEventEndsQuickReadsForAWhile(t *testing.T) {
	t.Parallel()
	const insert = `insert into millrace.outbox (event_id, topic, partition_key, payload, deliver_at) values ('unusual', 'orders', 'key', `
	for name, statement := range map[string]string{
		"large":                  insert + `convert_to(repeat('x', 10000000), 'UTF8'), null)`,
		"delayed":                insert + `'x', now() + interval '1 h')`,
		"late after a savepoint": `savepoint s; ` + insert + `'x', null)`,
	} {
		t.Run(name, func(t *testing.T) {
			db, dsn := testkit.MigratedDatabase(t)
			r := newQuickRelay(t, db, dsn)
			tx := testkit.Begin(t, db)
			testkit.Exec(t, tx, statement)
			insertEvent(t, db, "ordinary")
			require.Equal(t, []string{"ordinary"}, r.start(t)())
			require.NoError(t, tx.Commit())
			before := r.fullReads(t)
			require.Equal(testkit.Promise(t), []string{"unusual"}, r.start(t)())
			require.Empty(t, r.start(t)())
			require.Equal(t, before+2, r.fullReads(t))

			at := r.reader.quick.unusual.Load()
			*at = at.Add(-quickPause)
			require.Empty(t, r.start(t)())
			require.Equal(t, before+2, r.fullReads(t))
		})
	}
}

// A row from another cluster names a transaction id that this cluster gives out later.
func TestACopiedEventWithAReceiptIsNotReadAgain(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	r := newQuickRelay(t, db, dsn)
	namesake := testkit.Begin(t, db)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, xid) values ('copied', 'orders', 'key', $1::text::xid8)`,
		testkit.Scan[string](t, namesake, `select pg_current_xact_id()::text`))
	testkit.Exec(t, db, `insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], array[-1], array[-1], array[1], 1 from millrace.outbox`)
	insertEvent(t, db, "next")
	require.Equal(t, []string{"next"}, r.start(t)())
	require.NoError(t, namesake.Commit())
	require.Empty(testkit.Promise(t), r.start(t)())
}

func TestTheQuickReadNoticesAnotherIncarnation(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]string{
		"a restore of the data": `truncate millrace.incarnation; insert into millrace.incarnation default values`,
		"a restore of the tables": `drop table millrace.incarnation;
			create unlogged table millrace.incarnation as select true as one, gen_random_uuid() as id`,
		"a failover": `update millrace.incarnation set id = default;
			select pg_terminate_backend(pid, 30000) from pg_stat_activity where datname = current_database() and application_name = 'direct'`,
	} {
		t.Run(name, func(t *testing.T) {
			db, dsn := testkit.MigratedDatabase(t)
			r := newQuickRelay(t, db, dsn)
			testkit.Exec(t, r.reader.direct.db, "set application_name = direct")
			testkit.Exec(t, db, change)
			insertEvent(t, db, "after")
			_, err := r.readRecent(t)
			require.ErrorIs(testkit.Promise(t), err, ErrAnchor)
		})
	}
}

func TestASessionThatRemembersAnOldAnchorStopsNoRelay(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	r := newQuickRelay(t, db, dsn)
	testkit.Exec(t, r.reader.direct.db, "set millrace.anchor = 'earlier'")
	insertEvent(t, db, "a")
	require.Equal(testkit.Promise(t), []string{"a"}, r.start(t)())
}

func TestTheQuickReadReportsTimersOnlyToARoleWithThatRight(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	r := newQuickRelay(t, db, testkit.As(t, dsn, migrations.Relay))
	before := r.fullReads(t)
	testkit.Exec(t, db, "select setval('millrace.outbox_timer_id_seq', 7)")
	res, err := r.readRecent(t)
	require.NoError(t, err)
	require.EqualValues(t, 7, res.LastTimer)

	testkit.Exec(t, db, "revoke all on millrace.outbox_timer_id_seq from "+testkit.Scan[string](t, r.reader.direct.db, "select current_user"))
	res, err = r.readRecent(t)
	require.NoError(t, err)
	require.Zero(t, res.LastTimer)
	require.Equal(t, before, r.fullReads(t))
}

func TestTheQuickReadNoticesATakeoverAndAnOperator(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	r := newQuickRelay(t, db, dsn)
	before := r.fullReads(t)
	testkit.Exec(t, db, "update millrace.outbox_shard set claim_version = claim_version + 1 where shard = 3")
	version := testkit.Scan[int64](t, db, "update millrace.outbox_control set version = version + 5 returning version")
	p, _ := r.engine.PlanRead()
	res, err := r.reader.PlanRecent(p)(t.Context())
	require.NoError(t, err)
	require.Equal(t, version, res.Version)
	lost, _ := r.engine.TakenOver(p, res)
	require.Len(t, lost, 1)
	require.EqualValues(t, 3, lost[0].Token.Shard)
	require.Equal(t, before, r.fullReads(t))
}
