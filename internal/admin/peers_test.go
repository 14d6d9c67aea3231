package admin_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/admin/peers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// service is a database as its owner and as its peers see it.
type service struct {
	peers.Database
	owner *sql.DB
	dsn   string
}

func newService(t *testing.T, name string) service {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	return service{peers.Database{Name: name, DB: testkit.Open(t, "postgres", testkit.As(t, dsn, migrations.Peer)), Schema: "millrace"}, db, dsn}
}

func (s service) write(t *testing.T, id, cause string) {
	t.Helper()
	testkit.Exec(t, s.owner, `with e as (
		insert into millrace.outbox (event_id, topic, metadata) values ($1, 'orders', jsonb_build_object('causation_id', $2::text)) returning *)
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], array[0], array[position], array[1], 1 from e`, id, cause)
}

func (s service) receive(t *testing.T, id, state string) {
	t.Helper()
	testkit.Exec(t, s.owner, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, deaths, error_class, last_error)
		select $1, $2, $3::text, 'orders', '', d.headers, coalesce(d.deaths, 0), d.class, d.error
		  from (select) one left join (values ('{}'::jsonb, 1, 'permanent', 'no such customer')) d(headers, deaths, class, error) on $3 <> 'done'`,
		s.Name+"-worker", id, state)
}

func (s service) survey(t *testing.T, patience time.Duration, others ...service) *peers.Survey {
	t.Helper()
	var databases []peers.Database
	for _, other := range others {
		databases = append(databases, other.Database)
	}
	survey, err := peers.Begin(t.Context(), peers.Database{DB: s.owner, Schema: "millrace"}, databases, patience)
	require.NoError(t, err)
	return survey
}

func (s service) trace(t *testing.T, survey *peers.Survey, id string) peers.Trace {
	t.Helper()
	own, err := inspection.ReadHistory(t.Context(), s.owner, "millrace", id)
	require.NoError(t, err)
	trace, err := survey.Follow(t.Context(), own)
	require.NoError(t, err)
	return trace
}

// told returns a line for each event of a trace.
func told(trace peers.Trace) (lines []string) {
	for _, e := range append([]peers.Followed{{History: trace.History, Hop: 1}}, trace.Followed...) {
		line := fmt.Sprint(e.Hop, " ", e.EventID, ":")
		for _, s := range e.Steps {
			line += " " + strings.TrimPrefix(s.Peer+"/"+s.What, "/")
		}
		lines = append(lines, line)
	}
	return lines
}

func TestATraceFollowsAnEventThroughPeersAndBack(t *testing.T) {
	t.Parallel()
	shop, billing, mail := newService(t, "shop"), newService(t, "billing"), newService(t, "mail")
	shop.write(t, "order", "")
	billing.receive(t, "order", "done")
	billing.write(t, "invoice", "order")
	billing.write(t, "dlq:billing:invoice:1", "order")
	mail.receive(t, "invoice", "dead")
	testkit.Exec(t, mail.owner, `
		insert into millrace.inbox_duplicate (consumer, event_id, kind, topic) values ('mail-worker', 'invoice', 'duplicate', 'orders');
		with r as (insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio)
		           values (gen_random_uuid(), 'done', '{}', 'ann', 'fixed', 1, 1) returning id)
		insert into millrace.replay_event (replay_id, n, consumer, event_id, deaths, result, at)
		select id, 1, 'mail-worker', 'invoice', 1, 'failed', now() + interval '1 min' from r;
		insert into millrace.audit (actor, action, subject, reason, at) values ('ann', 'inbox.correct', 'invoice', 'typo', now() + interval '2 min');
		update millrace.inbox set state = 'superseded', corrected_by = 'corrected'`)
	mail.write(t, "corrected", "order")
	shop.receive(t, "corrected", "done")
	// A clock that is behind must not move the reader's steps before the writer's.
	testkit.Exec(t, shop.owner, "update millrace.inbox set created_at = created_at - interval '1 h', updated_at = updated_at - interval '1 h'")

	survey := shop.survey(t, time.Minute, billing, mail, shop, billing)
	way := []string{
		"1 order: written sent billing/received billing/done",
		"2 invoice: billing/written billing/sent mail/received mail/superseded mail/duplicate mail/failed mail/inbox.correct",
		"3 corrected: mail/written mail/sent received done",
	}
	trace := shop.trace(t, survey, "order")
	require.Equal(t, way, told(trace), survey.Statuses())
	require.False(t, trace.Truncated)
	var states []string
	for _, s := range survey.Statuses() {
		states = append(states, s.State)
	}
	require.Equal(t, []string{peers.OK, peers.OK, peers.Same, peers.Same}, states)

	trace = shop.trace(t, survey, "invoice")
	require.Equal(t, "1"+way[1][1:], told(trace)[0], "only peers know it")
	require.Equal(t, "order", trace.CausedBy)
	ids, err := survey.Starting(t.Context(), "inv", 5)
	require.NoError(t, err)
	require.Equal(t, []string{"invoice"}, ids)
	require.Empty(t, shop.trace(t, survey, "\x00\xff").Steps)
	require.Equal(t, peers.OK, survey.Statuses()[0].State)
}

func TestATraceEndsInACycleAndAtItsLimits(t *testing.T) {
	t.Parallel()
	shop, billing := newService(t, "shop"), newService(t, "billing")
	survey := shop.survey(t, time.Minute, billing)
	shop.write(t, "ping", "pong")
	billing.receive(t, "ping", "done")
	billing.write(t, "pong", "ping")
	shop.receive(t, "pong", "done")
	trace := shop.trace(t, survey, "ping")
	require.Len(t, trace.Followed, 1)
	require.False(t, trace.Truncated)

	testkit.Exec(t, billing.owner, `insert into millrace.outbox (event_id, topic, metadata)
		select 'deep-' || n, 'orders', jsonb_build_object('causation_id', 'deep-' || n - 1) from generate_series(0, 40) n union all
		select 'wide-' || n, 'orders', jsonb_build_object('causation_id', 'wide-0') from generate_series(0, 500) n`)
	for id, followed := range map[string]int{"deep-0": peers.MaxHops - 1, "wide-0": peers.MaxFollowed} {
		trace = shop.trace(t, survey, id)
		require.Len(t, trace.Followed, followed, id)
		require.True(t, trace.Truncated, id)
	}
}

func TestAFailedPeerIsExplainedWithoutItsAddress(t *testing.T) {
	t.Parallel()
	billing := newService(t, "billing")
	for address, says := range map[string]string{
		testkit.Login(t, billing.dsn, "absent", "hunter2"):                                "refused the login",
		testkit.Login(t, billing.dsn, testkit.Role(t, billing.dsn), testkit.RolePassword): "migrate grants --peer",
		strings.Replace(billing.dsn, "?", "hunter2?", 1):                                  "no such database",
		billing.dsn + "&hunter2=x":                                                        "SQLSTATE 42704",
		"postgres://peer:hunter2%@127.0.0.1/billing":                                      "check its address",
		"host=127.0.0.1 password=my hunter2":                                              "check its address",
		testkit.DSN(t):                                                                    "no tables of Millrace",
	} {
		db, err := sql.Open("postgres", address)
		require.NoError(t, err)
		survey, err := peers.Begin(t.Context(), peers.Database{}, []peers.Database{{Name: "billing", DB: db, Schema: "millrace"}}, time.Minute)
		require.NoError(t, err)
		status := survey.Statuses()[0]
		require.Equal(t, peers.Unknown, status.State, address)
		require.Contains(t, status.Detail, says, address)
		require.NotContains(t, status.Detail, "hunter2")
		require.NoError(t, db.Close())
	}
}

func TestATraceShowsAPeersUnknownCall(t *testing.T) {
	t.Parallel()
	shop, billing := newService(t, "shop"), newService(t, "billing")
	shop.write(t, "paid", "")
	billing.receive(t, "paid", "dead")
	testkit.Exec(t, billing.owner, `insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state)
		values ('billing-worker', 'paid', 'charge', 'k', 'begun')`)
	require.Contains(t, told(shop.trace(t, shop.survey(t, time.Minute, billing), "paid"))[0], "billing/outcome unknown")
}
