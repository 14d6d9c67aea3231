//go:build gate

package top

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jedib0t/go-pretty/v6/text"
	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func run(t *testing.T, code int, dsn string, args ...string) (stdout, stderr string) {
	t.Helper()
	var out, talk strings.Builder
	a := &command.App{Stdout: &out, Stderr: &talk}
	root := &cobra.Command{Use: "millrace", SilenceErrors: true, SilenceUsage: true}
	root.AddCommand(New(a))
	require.Equal(t, code, a.Execute(root, append([]string{"top", "--interval", "100ms", "--database-url", dsn}, args...)), &talk)
	return out.String(), talk.String()
}

func TestTopShowsAnOperatorWhereEventsWait(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	topic, name := testkit.Topic(t, 1), testkit.Group(t)
	// Of 13 events, 4 were sent long ago. The receipts of 5 more stay recent however slow the test is.
	testkit.Exec(t, db, `
		insert into millrace.outbox (event_id, topic, created_at) select n, 'orders', now() - interval '1 hour' from generate_series(1, 13) n;
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, sent_at)
		select shard, 0, array[position], '{0}', '{0}', '{1}', 1, now() + interval '1 hour' * (position - 4.5) from millrace.outbox where position <= 9;
		insert into millrace.retention_consumer (consumer, topic) values ('`+name+`', 'orders'), ('without-group', 'orders')`)
	client := testkit.Client(t)
	for range 3 {
		require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Timestamp: time.Now().Add(-time.Hour)}).FirstErr())
	}
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, 1, -1)
	require.NoError(t, kadm.NewClient(client).CommitAllOffsets(t.Context(), name, offsets))

	operator := testkit.As(t, dsn, migrations.Operator)
	document, _ := run(t, 0, operator, "--json", "--kafka-brokers", strings.Join(testkit.Kafka(t), ","))
	var o overview
	require.NoError(t, json.Unmarshal([]byte(document), &o))
	require.Equal(t, []*float64{new(0.0), new(4.0), new(1.0)}, []*float64{o.WrittenPerSecond, o.Pending, o.SentPerSecond})
	require.Len(t, o.Consumers, 2)
	require.Equal(t, new(2.0), o.Consumers[0].Lag)
	require.True(t, old(o.Consumers[0].OldestMS))
	require.Nil(t, o.Consumers[1].Lag)
	require.Contains(t, o.Problems, problem{"Consumer is not running: " + name, "millrace lag"})

	piped, _ := run(t, 0, operator)
	require.Regexp(t, `(?s)4 pending.*`+name+` +\? +\? +\? +0 +0 +0\n.*No relay is running.*pending for 1h`, piped)
	require.NotContains(t, piped, "\x1b")
}

func TestTopNamesAMissingRightAndAWrongInterval(t *testing.T) {
	_, dsn := testkit.MigratedDatabase(t)
	_, said := run(t, 1, testkit.As(t, dsn, migrations.Writer))
	require.Contains(t, said, "lacks a privilege")
	_, said = run(t, 2, dsn, "--interval", "0s")
	require.Contains(t, said, "at least 100ms")
}

func TestAFailedMeasurementIsNeitherZeroNorHealthy(t *testing.T) {
	db := testkit.Migrated(t)
	s, err := newSampler(db, config.Config{Schema: "millrace"})
	require.NoError(t, err)
	for _, step := range []struct{ statement, shown string }{
		{"alter table millrace.outbox_parked rename to away", `(?s)\? pending.*Some counts failed`},
		{"alter schema millrace rename to away", `(?s)\? sent/s.*! PostgreSQL: `},
		{"alter schema away rename to millrace; alter table millrace.away rename to outbox_parked", `0 pending`},
	} {
		testkit.Exec(t, db, step.statement)
		require.Regexp(t, step.shown, strings.Join(s.sample(t.Context()).lines(page{}), "\n"))
	}
}

func TestTheOverviewFitsEveryScreen(t *testing.T) {
	huge := new(123456789012.0)
	o := overview{WrittenPerSecond: huge, Pending: new(100000.0), Relays: new(0.0)}
	for n := range 500 {
		o.Consumers = append(o.Consumers, consumer{Name: fmt.Sprint(n, "\x1b[31m\n", strings.Repeat("注文", 20)), Lag: huge, Stopped: true})
		o.Problems = append(o.Problems, problem{"Consumer is not running: " + o.Consumers[n].Name, "millrace lag"})
	}
	for _, p := range []page{{width: 80, height: 24}, {width: 200, height: 60}, {width: 40, height: 12}, {width: 2, height: 1}} {
		lines := o.lines(p)
		require.Len(t, lines, p.height)
		for _, line := range lines {
			require.Less(t, text.StringWidth(line), p.width, line)
			require.NotRegexp(t, "[\x1b\n]", line)
		}
	}
	require.Regexp(t, `(?s)100000\+ pending.*123\.5G.*494 more consumers.*millrace lag\n494 more problems`,
		strings.Join(o.lines(page{width: 80, height: 24}), "\n"))
}

func TestARateCoversItsWindowAndSurvivesAReset(t *testing.T) {
	var m meter
	for _, step := range []struct {
		second, total int64
		rate          *float64
	}{{0, 0, nil}, {1, 9000, nil}, {2, 9100, new(100.0)}, {3, 9100, new(50.0)}, {7, 9100, new(0.0)}, {8, 5, nil}, {68, 65, new(1.0)}} {
		require.Equal(t, step.rate, m.rate(time.Unix(step.second, 0), step.total), step.second)
	}
}

func TestAScreenKeepsTheCauseOfAnOutage(t *testing.T) {
	o := overview{Problems: []problem{{
		"Kafka: request ListGroups has 1 separate shard errors, first: unable to dial: dial tcp 127.0.0.1:1: connect: connection refused", "millrace doctor",
	}}}
	require.Regexp(t, `! Kafka: .*connection refused +millrace doctor`, strings.Join(o.lines(page{width: 80, height: 24}), "\n"))
}

func TestTopNamesWhatTheConsoleNames(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	operator := testkit.As(t, dsn, migrations.Operator)
	testkit.Exec(t, db, "insert into millrace.outbox_relay values (gen_random_uuid(), 'relay', 1, now() + interval '1 hour')")
	shown, _ := run(t, 0, operator)
	require.Contains(t, shown, "No problem found.")

	testkit.Exec(t, db, `
		insert into millrace.outbox (event_id, topic, created_at) values ('old', 'orders', now() - interval '1 hour');
		insert into millrace.outbox_pause (topic, reason, actor) values ('mails', 'why', 'ann');
		insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at, failures, last_error) values ('orders', 't', 'k', 'a', now(), 2, 'no');
		insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced, anomalies)
		values (gen_random_uuid(), 'done', '1:1:', '0/0', '', now(), '{}', '{}', false, 3);
		insert into millrace.inbox (consumer, event_id, topic, state, payload_hash, skip, unrouted_type) values ('billing', 's', 'orders', 'done', '', 'open', 'paid');
		insert into millrace.inbox_process (consumer, topic, process, name, types, others) values ('billing', 'orders', gen_random_uuid(), 'p', '{paid}', false);
		insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, begun_at)
		values ('billing', 'gone', 'charge', 'k', 'begun', now() - interval '1 day')`)
	shown, _ = run(t, 0, operator)
	for _, line := range []string{
		`Shards without a relay: \d+. +millrace relay status`, "1 refused timer. +millrace timers list", "3 open findings. +millrace reconcile report",
		"1 skipped event with a route. +millrace inbox stats", "1 external call with an unknown outcome. +millrace calls list", "Topic paused for .*: mails",
	} {
		require.Regexp(t, line, shown)
	}
}

func TestTopNamesWhatTheDoctorNames(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `select millrace.require_broker('postgres');
		insert into millrace.outbox (event_id, topic, created_at) values ('a', 'odrers', now() - interval '3 days');
		insert into millrace.outbox_log (topic, first, events, bytes, event_ids, at) values ('odrers', 0, 1, 0, '{a}', now())`)
	shown, _ := run(t, 0, testkit.As(t, dsn, migrations.Operator))
	require.Regexp(t, `(?s)Topic has no consumer: odrers.*Reconciliation is 3 days behind`, shown)
}

func TestAnIdleConsumerInAnotherGroupIsNotCalledStopped(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	name := testkit.Group(t)
	testkit.Exec(t, db, "insert into millrace.retention_consumer (consumer, topic) values ($1, $2), ('requeuer', $2)", name, testkit.Topic(t, 1))
	shown, _ := run(t, 0, dsn, "--kafka-brokers", strings.Join(testkit.Kafka(t), ","))
	require.Contains(t, shown, "Group not found: "+name)
	require.NotRegexp(t, "Consumer is not running|: requeuer", shown)
}
