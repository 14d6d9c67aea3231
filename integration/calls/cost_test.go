package calls_test

import (
	"context"
	"database/sql"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

type statementCounter struct{ atomic.Int64 }

func (c *statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.Add(1)
	return ctx
}

func (*statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestLeaseAndRecordTakeOneStatementEach(t *testing.T) {
	t.Parallel()
	s, counter := newSystem(t), &statementCounter{}
	config, err := pgx.ParseConfig(s.dsn)
	require.NoError(t, err)
	config.Tracer = counter
	db := stdlib.OpenDB(*config)
	defer db.Close()
	lease := external.NewLease(db, "millrace", &external.Running{}, external.Event{Consumer: "billing", ID: "a1"})

	answer, _, err := lease.Take(t.Context(), "charge", false)
	require.NoError(t, err)
	assert.Equal(t, external.NotAdmitted, answer)
	assert.Zero(t, s.count("millrace.inbox_call")+s.count("millrace.external_effect"))
	answer, _, err = lease.Take(t.Context(), "charge", true)
	require.NoError(t, err)
	assert.Equal(t, external.Begun, answer)
	_, err = lease.Record("charge").End(t.Context(), db, nil)
	require.NoError(t, err)
	require.NoError(t, lease.Release(t.Context()))
	assert.EqualValues(t, 4, counter.Load())
}

// The session plans while the tables are empty. Then 2,000 calls wait, all of them for longer than a sweep spares them.
func TestLeaseReadsOnlyItsOwnRows(t *testing.T) {
	t.Parallel()
	const read = `select sum(pg_stat_get_xact_tuples_returned(oid)) from pg_class
		where relnamespace = 'millrace'::regnamespace and relname ~ '^(inbox|external_effect)'`
	s := newSystem(t)
	testkit.Exec(t, s.db, "analyze millrace.inbox_call")
	tx := testkit.Begin(t, s.db)
	call := func(id string, claim sql.NullInt64) int {
		before := testkit.Scan[int](t, tx, read)
		const holder = "'00000000-0000-0000-0000-000000000001'"
		require.Equal(t, "begun", testkit.Scan[string](t, tx, `select answer from millrace.take_call(
			'billing', $1, 'charge', 'key', null, `+holder+`, '10 s', null, $2, 0, false, 'invoices', 'ann', false, null, true)`, id, claim))
		testkit.Exec(t, tx, "select millrace.release_call('billing', $1, "+holder+", 0)", id)
		return testkit.Scan[int](t, tx, read) - before
	}
	call("first", sql.NullInt64{})
	testkit.Exec(t, tx, `insert into millrace.inbox (consumer, event_id, state, topic, due_at, payload_hash, headers, sequence)
		select 'billing', n, 'parked', 'invoices', now(), sha256(''), '{}', n from generate_series(1, 2000) n;
		insert into millrace.inbox_call (consumer, event_id, deaths, since)
		select 'billing', n, 0, now() - interval '3 days' from generate_series(1, 2000) n`)
	assert.Less(t, call("1000", sql.NullInt64{Valid: true}), 20)
	assert.Less(t, call("unknown", sql.NullInt64{}), 20)
}

func TestReleaseDeletesWhatADiscardHasLeft(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	testkit.Exec(t, s.db, `insert into millrace.inbox_call (consumer, event_id, deaths, since, lease_until)
		values ('billing', 'discarded', 0, now() - interval '3 days', now() - interval '2 days')`)
	acked(t, s.start(handlers.ConsumerConfig{}, (&provider{}).route()).deliver("a1", "ann"))
	assert.Zero(t, s.count("millrace.inbox_call"))
}
