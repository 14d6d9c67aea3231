//go:build full

package deploy_test

import (
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// constant are the metrics that no fault outside the process can move.
var constant = map[string]string{
	"millrace_outbox_shards":           "the first migration fixes it",
	"millrace_objective_target":        "it is a setting",
	"millrace_relay_alive":             "only a bug blocks the relay's loop",
	"millrace_role_running":            "it ends with its process",
	"millrace_consumer_foreign_offset": "it is 1 or absent",

	"millrace_group_missing":             "the example reads in the group of its name",
	"millrace_consumer_breaker_open":     "the example makes no calls",
	"millrace_consumer_gate_waiting":     "the example has no rate limit",
	"millrace_consumer_overdue_handlers": "the example's handler obeys its context",
	"millrace_pool_used_up":              "the example needs fewer connections than it has",
}

func TestEveryMetricOfDashboardsAndRulesExistsAndMoves(t *testing.T) {
	t.Parallel()
	l := newLive(t)
	role := testkit.As(t, l.dsn, migrations.Relay)
	settings := []string{
		"MILLRACE_DATABASE_URL=" + role, "MILLRACE_RELAY_LEASE=3s", "MILLRACE_RELAY_MAX_ATTEMPTS=1", "MILLRACE_RELAY_MAX_HOLD=1s",
		"MILLRACE_KAFKA_DELIVERY_TIMEOUT=2s", "MILLRACE_RELAY_SWEEP_INTERVAL=1s",
	}
	relay, example := l.ordinaryDay(settings...)
	l.operate("outbox", "resume", "--topic", "paused")

	t.Log("one event is late, and one is too large")
	l.execute("insert into millrace.outbox (event_id, topic, created_at) values ('late', 'history', now() - interval '2 minutes')")
	l.execute("insert into millrace.outbox (event_id, topic, payload) values ('large', 'history', repeat('x', 2000000)::bytea)")
	l.await(`millrace_outbox_parked{state="quarantined"} > 0`, "millrace_objective_ratio < 1")

	t.Log("a timer has a used id")
	l.execute("insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at) values ('history', 'x', 'k', 'late', now())")
	l.await(`millrace_outbox_timers{state="refused"} > 0`, "changes(millrace_outbox_oldest_timer_seconds[1m]) > 0")

	t.Log("no process declares a series")
	l.execute("insert into millrace.outbox_series (topic, event_type, key, next_at) values ('history', 'x', 'k', now() - interval '1 day')")
	l.await("millrace_outbox_series_overdue_seconds > 0")

	t.Log("two external calls have no outcome")
	for n, step := range []string{"charge", "mail"} {
		l.execute(`insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, begun_at)
			values ('billing', 'gone', '` + step + `', 'k', 'begun', now() - interval '2 hours')`)
		l.await("millrace_inbox_unknown_calls > " + strconv.Itoa(n))
	}

	t.Log("two events were skipped before their route came")
	l.execute("insert into millrace.inbox_process (consumer, topic, process, name, types, others) values ('mail', 'mails', gen_random_uuid(), 'p', '{asked}', false)")
	for n := range 2 {
		l.execute(`insert into millrace.inbox (consumer, event_id, topic, state, payload_hash, skip, unrouted_type)
			values ('mail', gen_random_uuid(), 'mails', 'done', '', 'open', 'asked')`)
		l.await(`millrace_inbox_skipped_events{routed="true"} > ` + strconv.Itoa(n))
	}

	t.Log("the relay loses PostgreSQL")
	letIn := l.lockOut(role)
	l.await("millrace_database_up == 0", "millrace_relay_wake_up_connected == 0", "millrace_relay_lease_losses_total > 0")
	letIn()
	l.await("millrace_relay_shards > 0")

	t.Log("the handlers wait for a lock")
	unlock := l.lock("inbox")
	l.await("millrace_consumer_stalled_seconds > 1", "millrace_consumer_in_flight > 0")
	unlock()

	t.Log("an operator pauses the consumer")
	l.execute("insert into millrace.inbox_pause (consumer, actor, reason) values ('billing', 'test', 'test')")
	l.await("millrace_group_paused == 1", "changes(millrace_inbox_paused_seconds[1m]) > 0")
	l.execute("delete from millrace.inbox_pause")

	t.Log("Kafka freezes, and the shards are claimed anew while events are in flight")
	thaw := l.freezeKafka()
	l.await("millrace_kafka_up == 0", "millrace_consumer_measured == 0", "millrace_relay_unknown_outcomes_total > 0")
	thaw()
	l.await("millrace_outbox_held_topics == 0 and millrace_outbox_oldest_pending_seconds < 1")
	unlock = l.lock("outbox_receipt_batch")
	l.await("millrace_relay_memory_events > 10")
	l.execute("update millrace.outbox_shard set claim_id = gen_random_uuid(), claim_version = claim_version + 1")
	unlock()
	l.await("millrace_relay_fenced_total > 0")

	t.Log("the relay is killed and a receipt is lost; the next relay creates no topics")
	l.becomesTrue("select frontier_position >= 3 from millrace.outbox_shard join millrace.outbox using (shard) where position = 3")
	require.NoError(t, relay.cmd.Process.Kill())
	<-relay.exited
	l.execute("delete from millrace.outbox_receipt_batch where 3 = any(positions)") // the first order
	unlock = l.lock("outbox_receipt_batch")
	l.up("relay", append(settings, "MILLRACE_KAFKA_CREATE_TOPICS=false")...)
	l.await("millrace_relay_takeovers_total > 0", "millrace_outbox_takeovers_without_progress > 0")
	unlock()
	l.write("nowhere", "missing")
	l.await("millrace_relay_swept_total > 0", "millrace_relay_unavailable_total > 0")

	t.Log("Kafka deletes unread records, and the next event has crashed seven processes")
	require.Zero(t, example.terminate(patience))
	l.write("unread", orders)
	l.becomesTrue("select bool_and(state = 'sent') from millrace.outbox_status where topic = '" + orders + "'")
	admin := kadm.NewClient(l.client)
	ends, err := admin.ListEndOffsets(t.Context(), orders)
	require.NoError(t, err)
	_, err = admin.DeleteRecords(t.Context(), ends.Offsets())
	require.NoError(t, err)
	l.execute("insert into millrace.inbox_suspect (consumer, event_id, crashes, process) values ('billing', 'crashing', 7, gen_random_uuid())")
	l.write("crashing", orders)
	l.await("millrace_group_members == 0")
	l.up("example")
	l.await("millrace_consumer_lost_records_total > 0", "millrace_consumer_crashing_event_timestamp_seconds",
		"changes(millrace_objective_level[1h]) > 0")

	replace := func() {
		require.NoError(t, l.processes[len(l.processes)-1].cmd.Process.Kill())
		<-l.processes[len(l.processes)-1].exited
		l.up("example")
	}
	t.Log("a process dies, and its successor waits for the group")
	replace()
	l.await("changes(millrace_consumer_joining_seconds[1h]) > 0 and millrace_consumer_joining_seconds > 0")

	t.Log("the next process finds another database's offsets, and does not join")
	l.execute("update millrace.schema_version set tstamp = tstamp - interval '1 day' where version_id = 0") // the database's id
	replace()
	l.await("millrace_consumer_foreign_offset")

	end, metrics := l.scrape(), named(t)
	delete(metrics, "millrace_broker_postgres") // this site runs on Kafka
	delete(metrics, "millrace_broker_other")
	for name, selector := range metrics {
		assert.True(t, l.ever(selector), "%s does not exist", name)
		moved := l.gives("changes("+selector+"[1h]) > 0", end)
		// These series begin with their first event.
		if strings.HasSuffix(name, "_total") || name == "millrace_ledger_anomalies" || strings.Contains(name, "_crashing_") {
			moved = l.ever(selector + " > 0")
		}
		assert.True(t, moved || constant[name] != "", "%s does not move", name)
	}
	t.Log(len(metrics), "metrics")
}

// named returns a selector for each metric that a dashboard or a rule names.
func named(t *testing.T) map[string]string {
	t.Helper()
	all, selectors := queries(t), map[string]string{}
	for _, group := range parse(t, read(t, "prometheus/millrace.rules.yml")).at("groups").items() {
		for _, rule := range group.at("rules").items() {
			all = append(all, query{expression: rule.at("expr").String()})
		}
	}
	for _, q := range all {
		expression, err := parser.NewParser(parser.Options{}).ParseExpr(q.expression)
		require.NoError(t, err)
		for _, matchers := range parser.ExtractSelectors(expression) {
			for _, m := range matchers {
				if m.Name != "__name__" {
					continue
				}
				for name := range strings.SplitSeq(m.Value, "|") {
					if name != "ALERTS" && !strings.Contains(name, ":") { // the rules make those themselves
						selectors[name] = "{" + labels.MustNewMatcher(m.Type, m.Name, name).String() + "}"
					}
				}
			}
		}
	}
	return selectors
}

func TestPodsStopWithinTheirGraceWhileTheirWorkHangs(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"relay", "consumer"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLive(t)
			testkit.MakeTopic(t, l.kafka.Brokers(), orders, 1)
			pods := map[string]pod{"relay": l.pod("Deployment/millrace-relay"), "consumer": l.pod("Deployment/millrace-consumer")}
			l.processes = []*process{pods["relay"].process, pods["consumer"].process}
			l.write("handled", orders) // a consumer cannot begin a partition under the lock
			l.await("millrace_consumer_applied_total > 0")
			l.lock("inbox")
			l.write("in the handler", orders)
			l.await("millrace_consumer_in_flight > 0")
			l.freezeKafka()
			l.write("in the relay", orders)
			l.await("millrace_relay_memory_events > 0")
			began := time.Now()
			code := pods[name].terminate(pods[name].grace)
			t.Log("exit code", code, "after", time.Since(began))
		})
	}
}

// lock blocks all writes to a table.
func (s site) lock(table string) (unlock func()) {
	s.t.Helper()
	tx, err := s.db.BeginTx(s.t.Context(), nil)
	require.NoError(s.t, err)
	testkit.Exec(s.t, tx, "lock table millrace."+table+" in share mode")
	return func() { require.NoError(s.t, tx.Rollback()) }
}

func (s site) freezeKafka() (thaw func()) {
	s.t.Helper()
	require.NoError(s.t, syscall.Kill(s.kafka.PID(), syscall.SIGSTOP))
	thaw = func() { require.NoError(s.t, syscall.Kill(s.kafka.PID(), syscall.SIGCONT)) }
	s.t.Cleanup(thaw)
	return thaw
}
