//go:build gate

package ledger_test

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

func TestExactlyTheFaultsPlantedInAPeerAreReported(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	billing := s.service()
	dead, deleted, moved, late := testkit.Group(t), testkit.Group(t), testkit.Group(t), testkit.Group(t)
	s.sent(1)
	consumers := map[string]*consumer{}
	for _, name := range []string{dead, deleted, moved, late} {
		consumers[name] = billing.consume(name)
	}
	for name := range consumers {
		billing.has(name, 4)
	}
	config := s.with(billing.as("billing"))
	require.EqualValues(t, 4, s.run(config).Categories[ledger.Consumed])

	consumers[moved].stopped()
	consumers[late].stopped()
	s.sent(2)
	billing.has(dead, 8)
	billing.has(deleted, 8)
	consumers[deleted].stopped()
	billing.exec(`update millrace.inbox set state = 'dead', headers = '{}' where consumer = $1 and kafka_offset = 1`, dead)
	gone := value[string](billing, `delete from millrace.inbox where consumer = $1 and kafka_offset = 2 returning event_id`, deleted)
	testkit.Commit(t, moved, s.topic, 8)
	want := []string{fmt.Sprintf("skipped billing/%s/%s/0/2-2", deleted, s.topic), fmt.Sprintf("skipped billing/%s/%s/0/4-7", moved, s.topic)}
	require.ElementsMatch(t, want, found(s.run(config)))

	s.expire()
	want = append(want, fmt.Sprintf("behind_log billing/%s/%s/0/4", late, s.topic))
	report := s.run(config)
	require.ElementsMatch(t, want, found(report))
	require.Equal(t, map[string]int64{"done": 7, "dead": 1}, statesByConsumer(report)["billing/"+dead])
	for _, f := range report.Anomalies {
		require.Equal(t, "billing", f.Peer)
		require.Equal(t, f.Consumer == "billing/"+deleted, f.EventID == gone)
	}

	// The peer's retention then passes the gaps. That excuses its own deletions and nothing else.
	s.sent(3)
	for _, name := range []string{deleted, moved, late} {
		billing.takes(name, s)
		testkit.Commit(t, name, s.topic, 12)
	}
	billing.exec(`delete from millrace.inbox where consumer = $1 and kafka_offset = 2 or consumer in ($2, $3) and kafka_offset between 4 and 7`, deleted, moved, late)
	billing.has(dead, 12)
	billing.aged(400)
	require.NotZero(t, billing.clean(retention.Config{}).Deleted["inbox"])
	require.ElementsMatch(t, want, found(s.run(config)))
	s.aged(20)
	require.EqualValues(t, 6, s.deleted(), "the events at offsets 0, 3 and 8 to 11")
	require.ElementsMatch(t, want, found(s.run(s.with(config.Peers...))))
}

func TestAnUnreachablePeerGivesUnknownAndKeepsItsEvents(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	billing := s.service()
	s.sent(1)
	billing.takes("invoices", s)
	s.aged(20)
	const password = "example-secret"
	proxy, through := testkit.NewProxy(t, billing.dsn)
	back := proxy.Silence()
	for i, c := range []struct{ driver, dsn, reason string }{
		{"pgx", through, "did not answer"},
		{"postgres", through, "did not answer"},
		{"pgx", testkit.Login(t, billing.dsn, "nobody", password), "refused the login"},
		{"pgx", testkit.Login(t, billing.dsn, testkit.Role(t, billing.dsn), testkit.RolePassword), "lacks a privilege"},
		{"pgx", testkit.DSN(t), "no tables"},
		{"postgres", "postgres://ann:" + password + "%zz@127.0.0.1/billing", "check its address"},
	} {
		config := s.with(ledger.Peer{Name: "billing", DB: testkit.Open(t, c.driver, c.dsn)})
		if i < 2 {
			config.PeerTimeout = 200 * time.Millisecond
		}
		report := s.run(config)
		require.False(t, report.Balanced)
		require.Equal(t, []string{"peer_unreachable billing"}, found(report))
		require.Contains(t, report.Peers[0].Error, c.reason)
		require.Equal(t, map[string]map[string]int64{"billing/*": {"unknown": 4}}, statesByConsumer(report))
		require.EqualValues(t, 4, report.Categories[ledger.Unknown])
		document, err := json.Marshal(report)
		require.NoError(t, err)
		require.NotContains(t, string(document), password)
		require.Zero(t, s.deleted())
	}
	back()

	report := s.run(s.with(billing.as("billing")))
	require.True(t, report.Balanced)
	require.Equal(t, map[string]map[string]int64{"billing/invoices": {"done": 4}}, statesByConsumer(report))
	require.EqualValues(t, 4, s.deleted())
}

func TestAPeerThatFailsDuringARunKeepsEvenProvenEvents(t *testing.T) {
	t.Parallel()
	s := newShop(t, 2)
	billing := s.service()
	s.past()
	billing.takes("invoices", s)
	s.aged(20)
	config := small(s.with(billing.as("billing")))
	require.True(t, s.incremental(config).Balanced)

	failing := config
	failing.OnProgress = func(ledger.Progress) { billing.exec(`alter table if exists millrace.inbox rename to away`) }
	report := s.incremental(failing)
	require.True(t, report.Incremental)
	require.Equal(t, []string{"peer_unreachable billing"}, found(report))
	require.Equal(t, report.EventsRead, report.Categories[ledger.Unknown])
	require.Zero(t, s.deleted())

	billing.exec(`alter table millrace.away rename to inbox`)
	s.interruptIn(config, reconciliation.PassEvent)
	require.EqualValues(t, pastEvents+1, s.run(config).Categories[ledger.Consumed])
	require.EqualValues(t, pastEvents+1, s.deleted())
}

func TestTheProofAboutAPeerLastsUntilThePeerIsRestored(t *testing.T) {
	t.Parallel()
	s := newShop(t, 2)
	billing := s.service()
	s.past()
	billing.takes("invoices", s)
	billing.age()
	config := small(s.with(billing.as("billing")))
	s.incremental(config)
	s.more(4, 1, 1)
	s.settled()
	billing.takes("invoices", s)
	report := s.incremental(config)
	require.True(t, report.Incremental)
	require.EqualValues(t, blockEvents+5, report.EventsRead, "the slice and the newest block")
	require.EqualValues(t, pastEvents+5, report.Categories[ledger.Consumed])
	require.True(t, s.incremental(config).Incremental)

	billing.exec(`delete from millrace.inbox where event_id not like 'past0-%'`)
	report = s.incremental(config)
	require.False(t, report.Incremental)
	require.EqualValues(t, blockEvents, report.Categories[ledger.Consumed])
	s.aged(20)
	require.EqualValues(t, blockEvents, s.deleted())
}

func TestAPeerOfThePreviousReleaseIsRead(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	old, name := s.serviceAt(postgres.OldestFormat), testkit.Group(t)
	s.sent(2)
	old.takes(name, s)
	report := s.run(s.with(ledger.Peer{Name: "old", DB: old.db}))
	require.Equal(t, []ledger.PeerReport{{Name: "old", Format: postgres.OldestFormat}}, report.Peers)
	require.Empty(t, found(report))
}

func TestAnOlderPeerIsRefusedAndKeepsItsEvents(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	old := s.serviceAt(postgres.OldestFormat - 1)
	s.sent(1)
	s.aged(20)
	report := s.run(s.with(ledger.Peer{Name: "old", DB: old.db}))
	require.Equal(t, postgres.ErrOldPeer.Error(), report.Peers[0].Error)
	require.False(t, report.Balanced)
	require.Zero(testkit.Promise(t), s.deleted())
}

func TestADatabaseCountsOnceAndAPeerWithoutConsumersHoldsNothing(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	billing, idle := s.service(), s.service()
	s.sent(1)
	s.settled()
	billing.takes("invoices", s)
	idle.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('other', 'x', 'done', 'elsewhere', '')`)
	s.aged(20)
	report := s.run(s.with(billing.as("billing"), billing.as("copy"), idle.as("idle"), s.as("shop")))
	require.Equal(t, map[string]map[string]int64{"projector": {"done": 4}, "billing/invoices": {"done": 4}}, statesByConsumer(report))
	require.Equal(t, "billing", report.Peers[1].SameAs)
	require.Equal(t, "this database", report.Peers[3].SameAs)
	require.EqualValues(t, 4, s.deleted())
}

func TestAPeerWhoseAddressNowLeadsToAnotherKeepsItsEvents(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	billing, mail := s.service(), s.service()
	s.sent(1)
	mail.takes("letters", s)
	s.sent(2)
	billing.takes("invoices", s)
	s.aged(20)
	s.run(s.with(billing.as("billing"), mail.as("mail")))

	mistaken := s.with(billing.as("billing"), billing.as("mail"))
	require.Equal(t, []string{"peer_unreachable mail"}, found(s.run(mistaken)))
	require.Zero(t, s.deleted())

	s.retire("mail/*")
	require.True(t, s.run(mistaken).Balanced)
	require.EqualValues(t, 8, s.deleted())
}

func TestAnEventThatWasSentTwiceIsNotSkippedAfterAPeersRetention(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	billing, name := s.service(), testkit.Group(t)
	s.sent(1)
	billing.takes(name, s)
	billing.hadTwice(name, 3)
	testkit.Commit(t, name, s.topic, 4)
	billing.aged(400)
	require.EqualValues(t, 4, billing.clean(retention.Config{}).Deleted["inbox"])
	report := s.run(s.with(billing.as("billing")))
	require.Empty(t, found(report))
	require.EqualValues(t, 4, report.Categories[ledger.Consumed])
}

// hadTwice makes the record at an offset a duplicate of an earlier one, 400 days ago.
func (s *shop) hadTwice(consumer string, offset int) {
	s.t.Helper()
	s.exec(`with first as (update millrace.inbox set kafka_offset = 0 where consumer = $1 and kafka_offset = $2 returning *)
		insert into millrace.inbox_duplicate (consumer, event_id, kind, topic, kafka_partition, kafka_offset, at)
		select consumer, event_id, 'duplicate', topic, kafka_partition, $2, now() - interval '400 days' from first`, consumer, offset)
}

func TestEventsFromBeforeAPeersConsumerBeganWaitUntilItIsForgotten(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	billing, name := s.service(), testkit.Group(t)
	s.sent(1)
	c := billing.consume(name)
	billing.has(name, 4)
	c.stopped()
	billing.exec(`delete from millrace.inbox; insert into millrace.inbox_skip (consumer, topic, topic_id, kafka_partition, from_offset, to_offset, reason)
		select consumer, topic, topic_id, kafka_partition, 0, 4, 'start' from millrace.inbox_offset`)
	s.aged(20)
	config := s.with(billing.as("billing"))
	report := s.run(config)
	require.True(t, report.Balanced)
	require.Equal(t, map[string]int64{"awaiting": 4}, report.States)
	require.Zero(t, s.deleted())

	s.retire("billing/" + name)
	s.sent(2)
	billing.takes(name, s)
	billing.exec(`delete from millrace.inbox where kafka_offset <> 4`)
	s.run(config)
	s.exec(`update millrace.outbox set created_at = now() - interval '20 days'`)
	s.exec(`update millrace.outbox_receipt_batch set sent_at = sent_at - interval '20 days'; update millrace.retention_consumer set forgotten_at = forgotten_at - interval '20 days'`)
	require.EqualValues(t, 5, s.deleted(), "it has returned, so three later events wait for it")
}

func TestConsumersOfPeersCountAndRetentionWaitsForThem(t *testing.T) {
	t.Parallel()
	s := newShop(t, 2)
	billing, mail := s.service(), s.service()
	s.sent(1)
	billing.takes("projector", s)
	mail.takes("projector", s)
	s.sent(2)
	s.settled()
	billing.takes("projector", s)
	s.aged(20)
	config := s.config()
	s.run(config)
	require.Zero(t, s.clean(retention.Config{Peers: []string{"billing"}}).Deleted["outbox"], "no run was given the peer yet")

	config.Peers = []ledger.Peer{billing.as("billing"), mail.as("mail")}
	reconciler, err := ledger.New(testkit.Open(t, "postgres", testkit.As(t, s.dsn, migrations.Reconcile)), config, nil)
	require.NoError(t, err)
	report, err := reconciler.Run(t.Context())
	require.NoError(t, err)
	require.True(t, report.Balanced)
	require.Equal(t, map[string]int64{"done": 4, "awaiting": 4}, report.States)
	require.Equal(t, []ledger.ConsumerReport{
		{Name: "projector", Events: 8, States: map[string]int64{"done": 8}},
		{Name: "billing/projector", Peer: "billing", Events: 8, States: map[string]int64{"done": 8}},
		{Name: "mail/projector", Peer: "mail", Events: 8, States: map[string]int64{"done": 4, "awaiting": 4}},
	}, report.Consumers)
	require.EqualValues(t, 4, s.deleted())

	mail.takes("projector", s)
	require.Zero(t, s.deleted(), "only a run can tell")
	require.EqualValues(t, 4, s.run(config).Consumers[2].States["done"])
	require.EqualValues(t, 4, s.deleted())
}

func TestARunWithoutThePeerUnlocksNothingUntilThePeerIsForgotten(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	billing := s.service()
	s.sent(1)
	billing.takes("invoices", s)
	s.aged(20)
	require.True(t, s.run(s.with(billing.as("billing"))).Balanced)

	report := s.run(s.with())
	require.Equal(t, []string{"peer_unreachable billing"}, found(report))
	require.EqualValues(t, 4, report.Categories[ledger.Unknown])
	require.ErrorContains(t, s.store().Explain(t.Context(), reconciliation.KindPeerUnreachable, "billing", by), "cannot balance")
	require.Zero(t, s.deleted())

	s.retire("billing/*")
	report = s.run(s.with())
	require.True(t, report.Balanced)
	require.Empty(t, report.Peers)
	require.EqualValues(t, 4, s.deleted())
}
