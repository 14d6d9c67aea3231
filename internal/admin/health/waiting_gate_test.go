//go:build gate

package health_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// checkAsRelay returns one check, as a relay's role sees it.
func checkAsRelay(t *testing.T, dsn, name string) string {
	t.Helper()
	db := testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Relay))
	checks, err := health.Examine(t.Context(), health.Services{DB: db, KafkaError: errors.New("none")}, health.Config{Timeout: time.Minute})
	require.NoError(t, err)
	found := checks[slices.IndexFunc(checks, func(c health.Result) bool { return c.Name == name })]
	return string(found.Status) + ": " + found.Detail
}

func TestDeadLettersAreAWarning(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers)
		select case when n > 7 then 'mail' else 'billing' end, n, 'dead', 'orders', '', '{}' from generate_series(1, 177) n`)
	require.Contains(t, checkAsRelay(t, dsn, "inbox.dead_letters"), "warning: 177 dead letters. Consumer mail has 170 from topic orders")
}

func TestAnOverdueSeriesIsAWarning(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox_series (topic, event_type, key, next_at)
		values ('days', 'day.ended', 'nightly', now() - interval '3 days'), ('days', 'hour.ended', 'hourly', now())`)
	require.Contains(t, checkAsRelay(t, dsn, "outbox.series"), "warning: 1 overdue series. A tick was due 3 days ago")
}

func TestAnInvalidIndexIsAWarning(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	_, err := db.ExecContext(t.Context(), "create unique index concurrently shard_ccnew on millrace.outbox_shard (frontier_position)")
	require.Error(t, err)
	require.Regexp(t, "^warning: .* DROP INDEX CONCURRENTLY millrace.shard_ccnew$", checkAsRelay(t, dsn, "schema.indexes"))
}

func TestALongWaitIsAWarningWhereverItIs(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, created_at)
		values ('mail', 'a', 'parked', 'orders', '', '{}', now() + interval '1 h', now() - interval '2 min')`)
	require.Regexp(t, "^ok: the longest wait is 2m.* parked events: 1; .*dlq groups", checkAsRelay(t, dsn, "consumer.waiting"))
	testkit.Exec(t, db, "update millrace.inbox set due_at = created_at")
	require.Regexp(t, "^warning: Consumer mail has parked 1 event.* has been due for 2 min.*Subscriber", checkAsRelay(t, dsn, "consumer.waiting"))

	testkit.Exec(t, db, `insert into millrace.inbox_pause (consumer, actor, reason) values ('mail', 'ann', 'why');
		select millrace.require_broker('postgres');
		insert into millrace.outbox_log (topic, first, events, bytes, event_ids, at) values ('orders', 0, 1, 0, '{a}', now() - interval '1 h');
		insert into millrace.inbox_cursor (consumer, topic) values ('billing', 'orders')`)
	checks, err := health.Examine(t.Context(), health.Services{DB: db, Alone: true}, health.Config{Timeout: time.Minute})
	require.NoError(t, err)
	found := checks[slices.IndexFunc(checks, func(c health.Result) bool { return c.Name == "consumer.waiting" })]
	require.Contains(t, found.Detail, "consumer billing has an unread event of topic orders that is 1h")
}

func TestManyWaitingEventsAreAWarningUnlessMoreAreFinished(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at)
		select 'mail', n, 'parked', 'orders', '', '{}', now() + interval '1 h' from generate_series(1, 10) n`)
	require.Regexp(t, "^warning: Consumer mail has parked 10 events", checkAsRelay(t, dsn, "consumer.waiting"))
	testkit.Exec(t, db, "insert into millrace.retention_consumer (consumer, topic, forgotten_at) values ('mail', 'orders', now())")
	require.Regexp(t, "^ok", checkAsRelay(t, dsn, "consumer.waiting"), "it is forgotten")
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, updated_at)
		select 'mail', n, 'done', 'orders', '', now() + interval '1 h' from generate_series(11, 20) n`)
	require.Regexp(t, "^ok", checkAsRelay(t, dsn, "consumer.waiting"), "it has returned, and keeps up")
}

func TestAYoungBacklogIsAWarningIfItsConsumerStandsStill(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `select millrace.require_broker('postgres');
		insert into millrace.outbox_log (topic, first, events, bytes, event_ids, at) values ('orders', 0, 1, 0, '{a}', now() - interval '1 min');
		insert into millrace.inbox_cursor (consumer, topic, owner_name, lease_until) values ('billing', 'orders', 'p', 'infinity')`)
	checkAs := func(purpose migrations.Purpose) string {
		services := health.Services{DB: testkit.Open(t, "postgres", testkit.As(t, dsn, purpose)), Alone: true}
		checks, err := health.Examine(t.Context(), services, health.Config{Timeout: time.Minute})
		require.NoError(t, err)
		found := checks[slices.IndexFunc(checks, func(c health.Result) bool { return c.Name == "consumer.waiting" })]
		return string(found.Status) + ": " + found.Detail
	}
	require.Regexp(t, "^warning: Consumer billing makes no progress", checkAs(migrations.Operator))
	testkit.Exec(t, db, `insert into millrace.inbox_stuck (consumer, event_id, subscription, message_uuid, topic, payload_hash, state, since, last_error, lease_until)
		values ('billing', 'a', gen_random_uuid(), 'a', 'orders', '', 'nacked', now(), 'no price', 'infinity')`)
	require.Regexp(t, "^warning: Later events wait behind 1 failing event. Consumer billing keeps nacking event a.*dlq list.*no progress", checkAs(migrations.Operator))
	require.Regexp(t, "^ok: .*pace is unknown.*permission denied", checkAs(migrations.Relay))
	testkit.Exec(t, db, "update millrace.inbox_stuck set lease_until = now() - interval '1 min'")
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, updated_at)
		values ('billing', 'b', 'done', 'orders', '', now() + interval '1 h')`)
	require.Regexp(t, "^ok: the longest wait is .*billing$", checkAs(migrations.Operator))
}
