// Slower tests of this package run with: go test -tags gate,full ./retention

package retention_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(testkit.WithExamples(m)) }

const day = 24 * time.Hour

var operator = inbox.By{Actor: "ann", Reason: "a test"}

// rig is a database with events.
type rig struct {
	*testing.T
	db  *sql.DB
	dsn string
}

func newRig(t *testing.T) *rig {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	return &rig{t, db, dsn}
}

func (r *rig) exec(statement string, args ...any) int64 {
	r.Helper()
	result, err := r.db.ExecContext(r.Context(), statement, args...)
	require.NoError(r, err)
	rows, err := result.RowsAffected()
	require.NoError(r, err)
	return rows
}

func (r *rig) count(query string, args ...any) int64 {
	r.Helper()
	return testkit.Scan[int64](r, r.db, query, args...)
}

// written adds events prefix-1 to prefix-n of an age.
func (r *rig) written(prefix string, n int, age time.Duration) {
	r.Helper()
	r.exec(`insert into millrace.outbox (event_id, topic, partition_key, payload, metadata, created_at)
		select $1::text || '-' || g, 'orders', 'k' || g % 40, '{"n":1}', '{"a":"b"}', clock_timestamp() - $3::bigint * interval '1 millisecond'
		  from generate_series(1, $2::int) g`, prefix, n, age.Milliseconds())
}

// sent gives receipts to the events whose id is like that and that have none.
func (r *rig) sent(like string) {
	r.Helper()
	r.exec(`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, sent_at)
		select o.shard, o.position >> 10, array_agg(o.position order by o.position), array_agg(0), array_agg(o.position), array_agg(1), 1, min(o.created_at)
		  from millrace.outbox o
		 where o.event_id like $1::text
		   and not exists (select from millrace.outbox_receipt r where r.shard = o.shard and r.bucket = o.position >> 10 and r.position = o.position)
		 group by 1, 2`, like)
}

// consumed records that a consumer handled the matching events at the given age.
func (r *rig) consumed(consumer, like string, age time.Duration) {
	r.Helper()
	r.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, kafka_partition, kafka_offset, created_at, updated_at)
		select $1::text, event_id, 'done', topic, sha256(payload), 0, position, at, at
		  from (select *, clock_timestamp() - $3::bigint * interval '1 millisecond' as at from millrace.outbox where event_id like $2::text) o`,
		consumer, like, age.Milliseconds())
}

// reconciled is a reconciliation that has seen everything there is.
func (r *rig) reconciled() string {
	r.Helper()
	return testkit.Scan[string](r, r.db, `insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
		values (gen_random_uuid(), 'done', pg_current_snapshot(), pg_current_wal_lsn(), millrace.anchor(), clock_timestamp(), '{"broker":""}',
		        '{"topics":[{"topic":"orders","partition":0,"start":0,"end":77}]}', true) returning id`)
}

// found has a reconciliation find something about an event.
func (r *rig) found(run, eventID string) {
	r.Helper()
	require.EqualValues(r, 1, r.exec(`insert into millrace.ledger_finding (run_id, kind, subject, event_id, shard, position)
		select $1::uuid, 'missing_in_topic', event_id, event_id, shard, position from millrace.outbox where event_id = $2::text`, run, eventID))
}

func (r *rig) cleaner(config retention.Config) *retention.Cleaner {
	r.Helper()
	if config.Pause == 0 {
		config.Pause = time.Millisecond
	}
	c, err := retention.NewCleaner(r.db, config, nil)
	require.NoError(r, err)
	return c
}

func (r *rig) clean(config retention.Config) retention.Result {
	r.Helper()
	result, err := r.cleaner(config).Clean(r.Context())
	require.NoError(r, err)
	require.Empty(r, result.Stopped)
	return result
}

// unpaired counts the receipts without an event and the events without a receipt.
func (r *rig) unpaired() (receipts, events int64) {
	r.Helper()
	require.NoError(r, r.db.QueryRowContext(context.WithoutCancel(r.Context()), `select count(*) filter (where o.position is null), count(*) filter (where e.position is null)
		from millrace.outbox o full join millrace.outbox_receipt e using (shard, position)`).Scan(&receipts, &events))
	return receipts, events
}

// lockWaits counts only in the test's database, because other tests share the server.
const lockWaits = `select count(*) from pg_locks join pg_stat_activity using (pid) where not granted and datname = current_database()`
