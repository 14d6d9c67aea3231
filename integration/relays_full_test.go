//go:build full

package integration_test

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/metrics"
	"github.com/millrace-go/millrace/outbox"
)

// Relays behind a pooler are killed twice under load: no session keeps a lock or a prepared statement for the next one, there is
// one owner at a time, and everything arrives in order.
func TestRelaysKilledBehindAPoolerLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	versions := 40 * scale(t)
	s := newSystem(t, 3)
	pooled := *s
	pooled.dsn = testkit.PgBouncer(t, s.dsn) + "&" + oneRoundTrip["postgres"]
	written := make(chan struct{})
	go func() {
		defer close(written)
		s.versions(20, versions)
	}()
	sent := func() int { return s.count("select count(*) from millrace.outbox_receipt") }
	var children []*child
	for round := range 3 {
		relay := pooled.startRelay(relayOrder{Lease: time.Second, BatchSize: 10, Pause: 2 * time.Millisecond})
		children = append(children, relay)
		s.await(func() bool { return sent() >= 20*versions*(round+1)/4 })
		if round < 2 {
			relay.signal(s, syscall.SIGKILL)
			relay.await(s, syscall.SIGKILL)
		}
	}
	<-written
	s.awaitFor(3*patience, func() bool { return s.pending() == 0 })
	requireAscending(t, s.wire())
	require.Zero(t, s.count(`select count(*) from pg_locks l join pg_database d on d.oid = l.database
		where d.datname = current_database() and l.locktype = 'advisory'`))
	require.Zero(t, s.count(`select count(*) from pg_stat_activity where datname = current_database() and state like 'idle in transaction%'`))
	for _, c := range children {
		require.Empty(t, c.logs.Matching(func(line string) bool { return strings.Contains(line, "prepared statement") }))
		require.Empty(t, c.logs.Matching(func(line string) bool { return strings.Contains(line, "refused: another relay") }), "a second owner")
	}
}

// Six relays share one outbox, first under steady load and then idle. Lost races are not logged, and every relay gets its share.
// An idle relay queries the database at most twice a second.
func TestSixRelaysRaceQuietly(t *testing.T) {
	t.Parallel()
	const relays = 6
	s := newSystem(t, 6)
	elsewhere := testkit.DB(t)
	own := *s
	own.db = testkit.Open(t, "postgres", s.dsn+"&"+oneRoundTrip["postgres"]) // a query is a transaction, as it is counted below
	var sent []func() int64
	for range relays {
		f := own.relay(s.producer(kafka.PublisherConfig{}), outbox.SubscriberConfig{})
		sent = append(sent, func() int64 { return f.Stats().Sent })
	}
	s.await(func() bool { return slices.Equal(s.shares(), []string{"11", "11", "11", "11", "10", "10"}) })
	ticks := time.Tick(100 * time.Millisecond)
	for version := range 50 * scale(t) {
		<-ticks
		s.versionOf(50, version+1)
	}
	s.awaitSent()
	for n, of := range sent {
		require.Positive(t, of(), "relay %d", n)
	}
	requireAscending(t, s.wire())
	require.Empty(t, s.logs.Matching(func(line string) bool {
		return strings.Contains(line, "refuses the relay") || strings.Contains(line, "does not answer") ||
			strings.Contains(line, "40001") || strings.Contains(line, "40P01")
	}))

	name := s.column("select current_database()")[0]
	s.db.SetMaxIdleConns(0) // what it has done is counted now, and it does nothing from here on
	queries := func() int {
		return testkit.Scan[int](t, elsewhere, "select xact_commit + xact_rollback from pg_stat_database where datname = $1", name)
	}
	counted := time.NewTimer(12 * time.Second) // until every backend has told the statistics what it did before
	<-counted.C
	before, from := queries(), time.Now()
	window := time.NewTimer(8 * time.Second)
	<-window.C
	rate := float64(queries()-before) / time.Since(from).Seconds() / relays
	t.Logf("%.2f idle queries a second of each relay", rate)
	require.LessOrEqual(t, rate, 2.0)
}

// A busy relay and a busy consumer are killed. The age of pending events rises, ownerless shards are counted, and the group's lag
// remains. Replacements then finish all the work.
func TestWorkThatNobodyDoesShowsAndIsRescued(t *testing.T) {
	t.Parallel()
	const lease = 2 * time.Second
	s := newSystem(t, 3)
	consumer := s.name("projection")
	relay := s.startRelay(relayOrder{Lease: lease, BatchSize: 5, Pause: 20 * time.Millisecond})
	m := s.startMember(consumer)
	messages, ids := orderEvents(1000)
	s.publish(s.topic, messages...)
	s.await(func() bool { return len(s.effects(consumer)) > 20 })
	relay.signal(s, syscall.SIGKILL)
	relay.await(s, syscall.SIGKILL)
	m.kill(s)
	require.Positive(t, s.pending())

	collector, err := metrics.NewOutboxCollector(s.db, metrics.OutboxConfig{Timeout: time.Minute})
	require.NoError(t, err)
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(collector)
	gauge := func(name string) float64 {
		t.Helper()
		families, err := registry.Gather()
		require.NoError(t, err)
		for _, family := range families {
			if family.GetName() == name {
				return family.GetMetric()[0].GetGauge().GetValue()
			}
		}
		require.FailNow(t, "no metric", name)
		return 0
	}
	s.await(func() bool { return gauge("millrace_outbox_live_relays") == 0 })
	s.await(func() bool { return gauge("millrace_outbox_unowned_shards") == 64 })
	age := gauge("millrace_outbox_oldest_pending_seconds")
	require.Positive(t, age)
	s.await(func() bool { return gauge("millrace_outbox_oldest_pending_seconds") > age+1 })

	s.startRelay(relayOrder{Lease: lease})
	s.awaitSent()
	require.Positive(t, s.lag(consumer, s.topic))
	s.startMember(consumer)
	s.awaitFor(2*patience, func() bool { return len(s.effects(consumer)) >= len(ids) })
	s.awaitEffects(consumer, ids...)
	require.Zero(t, gauge("millrace_outbox_oldest_pending_seconds"))
	require.Zero(t, gauge("millrace_outbox_unowned_shards"))
}
