//go:build full

package deploy_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// haste is how much faster the rules run than in production. No alert waits longer than five such minutes.
const haste = 6

// sweepOften keeps up with the hasty rules.
const sweepOften = "MILLRACE_RELAY_SWEEP_INTERVAL=5s"

// ruleTime finds the durations of a rule, except offsets.
var ruleTime = regexp.MustCompile(`(for: |\[)(\d+[smh])\b`)

// monitor is a Prometheus server with the shipped rules.
type monitor struct {
	t       *testing.T
	address string
	seen    time.Time // the alerts until then have been checked
}

// newMonitor scrapes the processes of each job. It returns when all have answered.
func newMonitor(t *testing.T, jobs map[string][]*process) *monitor {
	t.Helper()
	folder := t.TempDir()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	m := &monitor{t: t, address: free.Addr().String(), seen: time.Now()}
	require.NoError(t, free.Close())
	rules := ruleTime.ReplaceAllStringFunc(read(t, "prometheus/millrace.rules.yml"), func(text string) string {
		parts := ruleTime.FindStringSubmatch(text)
		d, err := time.ParseDuration(parts[2])
		require.NoError(t, err)
		if parts[1] != "[" {
			d = min(d, 5*time.Minute)
		}
		return fmt.Sprint(parts[1], int((d / haste).Seconds()), "s")
	})
	var targets []any
	for job, processes := range jobs {
		for _, p := range processes {
			targets = append(targets, map[string]any{"targets": []string{p.address}, "labels": map[string]string{"job": job}})
		}
	}
	encoded, err := json.Marshal(targets)
	require.NoError(t, err)
	for name, content := range map[string]string{"rules.yml": rules, "targets.json": string(encoded), "prometheus.yml": `
global: {scrape_interval: 3s, scrape_timeout: 3s, evaluation_interval: 1s}
rule_files: [rules.yml]
scrape_configs: [{job_name: all, file_sd_configs: [{files: [targets.json]}]}]`} {
		require.NoError(t, os.WriteFile(filepath.Join(folder, name), []byte(content), 0o600))
	}
	server := exec.Command("prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+m.address, "--log.level=error")
	server.Dir, server.Stderr = folder, t.Output()
	require.NoError(t, server.Start())
	t.Cleanup(func() {
		require.NoError(t, server.Process.Kill())
		_ = server.Wait() // it was killed
	})
	m.await(fmt.Sprint("sum(up) == ", len(targets)))
	return m
}

// query returns the name, job, consumer and role of each result.
func (m *monitor) query(expression string) (found []string, err error) {
	response, err := http.Get("http://" + m.address + "/api/v1/query?query=" + url.QueryEscape(expression))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	var answer struct {
		Error string
		Data  struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil || answer.Error != "" {
		return nil, fmt.Errorf("%s: %w", answer.Error, err)
	}
	for _, r := range answer.Data.Result {
		found = append(found, strings.TrimSpace(fmt.Sprint(r.Metric["alertname"], " ", r.Metric["job"], " ", r.Metric["consumer"], r.Metric["role"])))
	}
	return found, nil
}

func (m *monitor) await(expression string) {
	m.t.Helper()
	require.Eventually(m.t, func() bool {
		found, err := m.query(expression)
		return err == nil && len(found) > 0
	}, 8*time.Minute, time.Second, expression)
}

// fired asserts which alerts have begun to fire since the last call. It waits for as many, and until no further alert is pending.
func (m *monitor) fired(want ...string) {
	m.t.Helper()
	const firing = `ALERTS{alertstate="firing", alertname!~"Millrace(DeadLettersGrowing|ObjectiveMissed)"}` // the example fails some orders
	var got []string
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); <-time.After(time.Second) {
		at := time.Now()
		pending, err := m.query(`ALERTS{alertstate="pending"}`)
		require.NoError(m.t, err)
		since := fmt.Sprint(at.Sub(m.seen).Milliseconds()+1, "ms")
		got, err = m.query(fmt.Sprintf("last_over_time(%s[%s]) unless %[1]s offset %[2]s", firing, since))
		require.NoError(m.t, err)
		if len(got) >= len(want) && len(pending) == 0 {
			m.seen = at
			require.ElementsMatch(m.t, want, got)
			return
		}
	}
	all, err := m.query("ALERTS")
	require.FailNow(m.t, "the alerts do not settle", "want %q, fired %q, active %q, %v", want, got, all, err)
}

// role starts one role of "millrace run" with the privileges of its purpose.
func (l *live) role(role string, purpose migrations.Purpose) *process {
	l.t.Helper()
	return start(l.t, "millrace", node{[]any{"run", "--roles", role}}, []string{
		"MILLRACE_DATABASE_URL=" + testkit.As(l.t, l.dsn, purpose), "MILLRACE_KAFKA_BROKERS=" + l.kafka.Brokers()[0],
		"MILLRACE_KAFKA_CREATE_TOPICS=true", "MILLRACE_CONSOLE_READ_ONLY=true", sweepOften,
	})
}

func TestEachStoppedProcessFiresExactlyItsAlert(t *testing.T) {
	t.Parallel()
	l, other := newLive(t), newLive(t)
	relay, otherRelay, consumer := l.role("relay", migrations.Relay), other.role("relay", migrations.Relay), l.up("example")
	reconcile, retention := l.role("reconcile", migrations.Reconcile), l.role("retention", migrations.Retention)
	replay, console := l.role("replay", migrations.Operator), l.role("console", migrations.Operator)
	m := newMonitor(t, map[string][]*process{"shop": {relay, reconcile, retention, replay, console}, "billing": {consumer}, "other": {otherRelay}})
	m.await("millrace_group_members > 0 and on () count(millrace_upkeep_last_success_timestamp_seconds) == 2")
	m.fired()

	t.Log("a paused consumer")
	l.execute("insert into millrace.inbox_pause (consumer, actor, reason) values ('billing', 'test', 'test')")
	m.await("millrace_consumer_stalled_seconds > 70")
	l.execute("delete from millrace.inbox_pause")
	m.await("max(millrace_consumer_stalled_seconds) < 5 unless on () millrace:paused")
	m.fired()

	t.Log("a dead consumer")
	require.Zero(t, consumer.terminate(patience))
	l.write("waits", orders)
	m.fired("MillraceConsumerDown shop billing")

	t.Log("the relay of one of two jobs")
	require.NoError(t, otherRelay.cmd.Process.Kill())
	m.fired("MillraceNoLiveRelay other")

	t.Log("reconciliation, and what it leaves undone")
	require.NoError(t, reconcile.cmd.Process.Kill())
	m.fired("MillraceRoleMissing shop reconcile")
	l.execute("update millrace.ledger_run set watermark = watermark - interval '7 hours'")
	m.fired("MillraceNotReconciled shop")

	t.Log("retention, and what it leaves undone")
	require.NoError(t, retention.cmd.Process.Kill())
	l.execute("update millrace.retention_control set succeeded_at = succeeded_at - interval '2 days'")
	m.fired("MillraceRoleMissing shop retention", "MillraceRetentionStale shop")

	t.Log("replay and console")
	require.NoError(t, replay.cmd.Process.Kill())
	require.NoError(t, console.cmd.Process.Kill())
	m.fired("MillraceRoleMissing shop replay", "MillraceRoleMissing shop console")
}

// logged returns the messages that a process has logged after a position, and the new position.
func (p *process) logged(after int) (messages []string, end int) {
	text := read(p.t, p.log)
	p.t.Log(text[after:])
	for _, found := range regexp.MustCompile(`msg="([^"]*)"|\d (?:ERROR|INFO) (.*?)(?: \w+=|\n)`).FindAllStringSubmatch(text[after:], -1) {
		messages = append(messages, found[1]+found[2])
	}
	return messages, len(text)
}

func TestOutagePagesOnceAndHasATrueLog(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	l := &live{site: site{t, db, dsn, testkit.StartKafka(t)}}
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: testkit.ManyShards})) // so that each relay has some
	role := testkit.As(t, dsn, privilege.Purposes[migrations.Purpose]()...)
	relay, background := l.up("relay", "MILLRACE_DATABASE_URL="+role, sweepOften), l.up("background", "MILLRACE_DATABASE_URL="+role)
	consumer := l.up("example", "DATABASE_URL="+role)
	m := newMonitor(t, map[string][]*process{"shop": {relay, l.up("relay", "MILLRACE_DATABASE_URL="+role, sweepOften)}, "upkeep": {background}, "billing": {consumer}})
	m.await("millrace_consumer_applied_total > 20 and on () min(millrace_relay_shards) > 0")
	m.fired()
	_, relayAt := relay.logged(0)
	_, consumerAt := consumer.logged(0)
	about := func(p *process, at int, texts ...string) []string {
		messages, _ := p.logged(at)
		return slices.DeleteFunc(messages, func(message string) bool {
			return !slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(message, text) })
		})
	}

	t.Log("Kafka is away")
	testkit.Kill(t, l.kafka.PID())
	m.await("millrace_outbox_oldest_pending_seconds > 100")
	require.Empty(t, about(relay, relayAt, "sent again", "answers again"))
	l.kafka = testkit.RestartKafka(t, l.kafka)
	m.await("max(millrace_outbox_oldest_pending_seconds) < 5 unless on () millrace:outage")
	m.fired("MillraceKafkaUnreachable shop")
	lines := about(relay, relayAt, "sent", "publisher", "Kafka", "topic")
	require.Equal(t, []string{"Events still cannot be sent", "Events are being sent again"}, slices.Compact(lines[1:]))
	require.Equal(t, []string{"Kafka does not answer; reading waits until it does", "Kafka still does not answer", "Kafka answers again"},
		slices.Compact(about(consumer, consumerAt, "Kafka", "Fetch", "Offsets", "group")))

	t.Log("PostgreSQL is away")
	_, relayAt = relay.logged(relayAt)
	letIn := l.lockOut(role)
	m.await(`count_over_time(ALERTS{alertname="MillraceDatabaseUnreachable"}[10m]) > 90`)
	letIn()
	m.await("min(millrace_relay_shards) > 0 unless on () millrace:outage")
	m.fired("MillraceDatabaseUnreachable shop")
	lines = about(relay, relayAt, "database", "wake-ups", "sent")
	require.Len(t, lines, 3)
	require.Regexp(t, "^The database (does not answer|refuses the relay);", lines[0], "an ended session or a refused login comes first")
	require.Equal(t, []string{"The database still refuses the relay", "The database answers again"}, lines[1:])
	consumer.logged(consumerAt)
	background.logged(0)
}
