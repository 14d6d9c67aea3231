//go:build gate

package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

func TestCommandsFindAnotherProducersEventByItsUUID(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	topic, ids := testkit.Topic(t, 1), map[string]string{}
	for _, m := range [][2]string{{"good", "done"}, {"bad", "dead"}, {"twice", "dead"}, {"twice", "dead"}, {"late", ""}} {
		uuid, state := m[0], m[1]
		r := &kgo.Record{
			Topic: topic, Key: []byte(uuid), Value: []byte("order " + uuid), Timestamp: time.Now(),
			Headers: []kgo.RecordHeader{{Key: "_watermill_message_uuid", Value: []byte(uuid)}},
		}
		testkit.Produce(t, r)
		ids[uuid] = header.DeriveID(event.Delivery{Topic: topic, Offset: r.Offset, Timestamp: r.Timestamp}, r.Value)
		testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, payload_hash, payload, headers)
			select 'billing', $1, $2::text, $3, 0, $4, sha256($5::bytea), case when $2::text = 'dead' then $5::bytea end,
			       case when $2::text = 'dead' then jsonb_build_object('millrace_uuid', $6::text) end where $2::text <> ''`, ids[uuid], state, topic, r.Offset, r.Value, uuid)
	}
	operator, brokers := testkit.As(t, dsn, migrations.Operator), " --kafka-brokers "+strings.Join(testkit.Kafka(t), ",")
	do := func(code int, line string) result {
		t.Helper()
		return operate(t, operator)(code, strings.Fields(line)...)
	}
	search := searcher(t, operator)

	require.Contains(t, do(0, "event trace --json good"+brokers).stdout, ids["good"])
	require.Contains(t, do(0, "dlq show good"+brokers).stdout, ids["good"])
	for _, line := range []string{"--uuid good", "--contains good", "--key good --topic " + topic} {
		found := search(line + brokers)
		require.Equal(t, []any{ids["good"], "done", true}, []any{found.ids(), found.Events[0].State, found.Complete}, line)
	}
	require.Equal(t, ids["bad"], search("--uuid bad"+brokers).ids())
	require.Contains(t, do(0, "event search --id bad").stderr, "event search --uuid bad")
	require.NotContains(t, do(0, "event search --id "+ids["bad"]).stderr, "--uuid")
	require.Contains(t, do(5, "event trace late"+brokers).stderr, "partition 0, offset 4")

	require.Contains(t, do(5, "event trace good").stderr, "MILLRACE_KAFKA_BROKERS")
	require.False(t, search("--contains good").Complete)
	said := do(0, "event search --contains good").stderr
	require.Contains(t, said, topic+" were not searched")
	require.NotContains(t, said, "byte by byte")

	require.Contains(t, do(0, "event search --key good").stderr, topic+" were not searched")
	require.Contains(t, do(0, "outbox pause --dry-run --topic "+topic).stderr, "consumer pause")
	require.NotContains(t, do(0, "outbox pause --dry-run --topic unread").stderr, "consumer pause")
	require.Contains(t, do(5, "reconcile rebuild --dry-run --consumer new --topic "+topic).stderr, "other producers")

	require.Contains(t, do(0, "event trace --json bad").stdout, ids["bad"])
	require.Contains(t, do(2, "dlq discard twice --reason spam").stderr, ids["twice"])
	do(0, "dlq discard bad --reason spam")
	require.Equal(t, []string{ids["bad"]}, testkit.Column[string](t, db, "select event_id from millrace.inbox where state = 'discarded'"))
	require.Contains(t, do(0, "dlq show bad").stdout, "discarded")

	deadLetter(t, db, "billing", "3f2a9c1e-0000-4000-8000-000000000001")
	require.NotContains(t, do(0, "dlq show 3f2a9c1e").stderr, "not searched", "a short id needs no Kafka")
	deadLetter(t, db, "billing", "twice")
	require.Contains(t, do(0, "dlq show twice").stdout, "orders", "an id comes before a UUID")
	require.Contains(t, do(0, "event trace twice").stderr, ids["twice"])
}

func TestAParkedEventThatRunsHasNoNextAttempt(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, claimed_until, claimed_by)
		select 'billing', id, 'parked', 'orders', '', '{}', now() + due::interval, now() + claimed::interval, process::uuid
		  from (values ('claimed', '1 h', '1 h', null), ('failed-again', '2 h', '1 h', null), ('expired', '-1 h', '-1 h', null),
		               ('killed', '1 h', '1 h', gen_random_uuid())) v(id, due, claimed, process)`)
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	require.Equal(t, 1, strings.Count(do(0, "dlq", "list", "--state", "parked").stdout, "running"))
	require.Contains(t, do(0, "dlq", "show", "claimed").stdout, "running")
	require.NotContains(t, do(0, "dlq", "show", "failed-again").stdout, "running")
}

func TestEraseTakesAnArchivedIDBeforeAnotherEventsUUID(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, payload, created_at) values ('archived', 'orders', 'x', now() - interval '1 day')`)
	relay, err := forwarder.NewForwarder(db, gochannel.NewGoChannel(gochannel.Config{}, nil), forwarder.Config{}, nil)
	require.NoError(t, err)
	_, err = relay.RunOnce(t.Context(), 1)
	require.NoError(t, err)
	testkit.Exec(t, db, `insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
		values (gen_random_uuid(), 'done', pg_current_snapshot(), '0/0', millrace.anchor(), clock_timestamp(), '{}', '{"topics":[]}', true)`)
	cleaner, err := retention.NewCleaner(db, retention.Config{Outbox: time.Hour, Archive: t.TempDir()}, nil)
	require.NoError(t, err)
	cleaned, err := cleaner.Clean(t.Context())
	require.NoError(t, err)
	require.NotEmpty(t, cleaned.Files)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, payload, headers)
		select 'billing', id, 'dead', 'payments', '', 'y', jsonb_build_object('millrace_uuid', uuid)
		  from (values ('namesake', 'archived'), ('other', 'only-a-uuid')) v (id, uuid)`)

	var report erasure.Report
	operate(t, dsn)(0, "erase", "--event", "archived", "--event", "only-a-uuid", "--discard", "--dry-run", "--json").document(t, &report)
	require.ElementsMatch(t, []string{"archived", "other"}, report.EventIDs)
}
