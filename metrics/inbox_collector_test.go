package metrics_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/metrics"
	"github.com/millrace-go/millrace/migrations"
)

func (r *rig) showInbox() *shown {
	r.t.Helper()
	collector, err := metrics.NewInboxCollector(r.db, metrics.InboxConfig{MaxConsumers: 2})
	require.NoError(r.t, err)
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(collector)
	return &shown{r.t, registry}
}

func (r *rig) disposed(consumer, state string, n int) {
	r.t.Helper()
	r.execute(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, created_at)
		select $1, $2 || n, $2, 'orders', '', '{}', case when $2 = 'parked' then millrace.clock() end, millrace.clock() - n * interval '1 min'
		  from generate_series(1, $3::int) n`, consumer, state, n)
}

func TestWhatIsMovedAsideIsShownByConsumer(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.showInbox()
	require.Empty(t, r.showInbox().values()["inbox_events{consumer=a,state=dead}"])
	for state, n := range map[string]int{"done": 7, "parked": 2, "blocked": 3, "dead": 4, "superseded": 5, "discarded": 6} {
		r.disposed("a", state, n)
	}
	r.disposed("b", "dead", 1)
	r.disposed("c", "dead", 1)
	values := s.values()
	for name, value := range map[string]float64{
		"inbox_events{consumer=a,state=parked}": 2, "inbox_events{consumer=a,state=blocked}": 3, "inbox_events{consumer=a,state=dead}": 4,
		"inbox_events{consumer=b,state=parked}": 0, "inbox_events{consumer=b,state=blocked}": 0, "inbox_events{consumer=b,state=dead}": 1,
		"inbox_oldest_seconds{consumer=b,state=parked}": 0,
	} {
		got, ok := values[name]
		require.True(t, ok, name)
		require.InDelta(t, value, got, 0, name)
		delete(values, name)
	}
	require.InDelta(t, 120, values["inbox_oldest_seconds{consumer=a,state=parked}"], 10)
	require.InDelta(t, 180, values["consumer_longest_wait_seconds{consumer=a,place=inbox,topic=orders}"], 30)
	require.InDelta(t, 240, values["inbox_oldest_seconds{consumer=a,state=dead}"], 10)
	for name := range values {
		require.NotContains(t, name, "consumer=c", "more consumers than are shown")
	}
}

func TestReplaysShowHowFarTheyAre(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.showInbox().become(map[string]float64{"replay_jobs{state=running}": 0, "replay_jobs{state=stopped}": 0, "replay_events{result=waiting}": 0})
	for state, id := range map[string]string{"running": "1", "stopped": "2", "done": "3"} {
		r.execute(`insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio)
			values (('00000000-0000-0000-0000-00000000000' || $1)::uuid, $2, '{}', 'ann', 'a test', 1, 1)`, id, state)
		for n, result := range []any{nil, nil, "released", "done", "done", "done", "failed", "skipped"} {
			r.execute(`insert into millrace.replay_event (replay_id, n, consumer, event_id, deaths, result)
				values (('00000000-0000-0000-0000-00000000000' || $1)::uuid, $2::bigint, 'a', $2::bigint::text, 1, $3)`, id, n, result)
		}
	}
	r.showInbox().become(map[string]float64{
		"replay_jobs{state=running}": 1, "replay_jobs{state=stopped}": 1,
		"replay_events{result=waiting}": 4, "replay_events{result=released}": 2, "replay_events{result=done}": 6,
		"replay_events{result=failed}": 2, "replay_events{result=skipped}": 2,
	})
}

func TestBadInboxAndSubscriberConfigurationsAreNamed(t *testing.T) {
	t.Parallel()
	db, _ := testkit.Database(t)
	_, err := metrics.NewInboxCollector(db, metrics.InboxConfig{Schema: "No Schema", Timeout: -1, MaxConsumers: -1})
	require.ErrorContains(t, err, "No Schema")
	require.ErrorContains(t, err, "Timeout -1ns is negative\nMaxConsumers -1 is negative")
	_, err = metrics.NewInboxCollector(nil, metrics.InboxConfig{})
	require.ErrorContains(t, err, "db is nil")
	_, err = metrics.NewSubscriberCollector(metrics.SubscriberConfig{Timeout: -1, MaxPartitions: -1})
	require.ErrorContains(t, err, "Timeout -1ns is negative\nMaxPartitions -1 is negative")
}

// A dead letter that has just been replayed is tried for the first time, and not "for more than an hour".
func TestAReplayedDeadLetterHasNotBeenAsideForLong(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.disposed("a", "dead", 120) // of up to two hours ago
	r.execute("update millrace.inbox set deaths = 1")
	store, err := inbox.NewStore(r.db, inbox.Config{})
	require.NoError(t, err)
	require.NoError(t, store.Replay(t.Context(), "a", "dead120", inbox.By{Actor: "ann", Reason: "a test"}))
	values := r.showInbox().values()
	require.InDelta(t, 1, values["inbox_events{consumer=a,state=parked}"], 0)
	require.Less(t, values["inbox_oldest_seconds{consumer=a,state=parked}"], 60.)
}

func TestSkippedEventsAreShownByType(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.disposed("a", "done", 6)
	r.execute(`update millrace.inbox set skip = case event_id when 'done1' then 'dismissed' else 'open' end,
		unrouted_type = case when event_id < 'done4' then 'paid' else 'viewed' end where event_id < 'done6'`)
	r.execute(`insert into millrace.inbox_process (consumer, topic, process, name, types, others) values ('a', 'orders', gen_random_uuid(), '', '{paid}', false)`)
	values := r.showInbox().values()
	require.InDelta(t, 2, values["inbox_skipped_events{consumer=a,event_type=paid,routed=true,topic=orders}"], 0)
	require.InDelta(t, 2, values["inbox_skipped_events{consumer=a,event_type=viewed,routed=false,topic=orders}"], 0)
}

func TestACallCountsOnceItsEventIsNoLongerAttempted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, state := range []string{"done", "parked", "blocked", "dead", "superseded", "discarded"} {
		r.disposed("a", state, 1)
	}
	r.execute(`insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, begun_at)
		select consumer, event_id, step, 'k', step, now() - interval '1 day' from millrace.inbox, unnest(array['begun', 'done']) step
		union all values ('b', 'in a handler', 'x', 'k', 'begun', now()), ('b', 'purged', 'x', 'k', 'begun', now() - interval '1 day')`)
	r.db = testkit.Open(t, "pgx", testkit.As(t, r.dsn, migrations.Relay))
	r.showInbox().become(map[string]float64{"inbox_unknown_calls{consumer=a}": 4, "inbox_unknown_calls{consumer=b}": 1, "inbox_measured": 1})
}
