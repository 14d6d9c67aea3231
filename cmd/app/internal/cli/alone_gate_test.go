//go:build gate

package cli_test

import (
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

var (
	wordsOfKafka = regexp.MustCompile(`(?i).*(kafka|partition|offset).*`)
	// releasedNames are JSON keys, and the names of metrics, labels, tables and columns.
	releasedNames = regexp.MustCompile(`"\w+":|millrace_(group|relay)_\w+|partition="0"|this role lacks .*`)
)

func withoutKafka(t *testing.T, text string) string {
	t.Helper()
	assert.Empty(t, wordsOfKafka.FindAllString(releasedNames.ReplaceAllString(text, ""), -1))
	return text
}

// says runs a command line that must exit with the code, and returns all its output.
func says(t *testing.T, environment []string, code int, line string) string {
	t.Helper()
	done := run(t, command(t, millrace, environment, strings.Fields(line)...))
	assert.Equal(t, code, done.code, "%s\n%s%s", line, done.stdout, done.stderr)
	return done.stdout + done.stderr
}

func awaitTrue(t *testing.T, db *sql.DB, query string) {
	t.Helper()
	require.Eventually(t, func() bool { return testkit.Scan[bool](t, db, query) }, time.Minute, 20*time.Millisecond, query)
}

func startConsole(t *testing.T, environment []string) *relay {
	t.Helper()
	console := startRelayWith(t, append(environment, "MILLRACE_CONSOLE_PASSWORD=operator-example"), "--roles", "console,replay", "--console-listen", "127.0.0.1:0")
	console.base = "http://ann:operator-example@" + regexp.MustCompile(`Console is open.*http://([\d.:]+)/`).FindStringSubmatch(console.text())[1]
	return console
}

func TestOperatePostgresAlone(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	as := func(purpose migrations.Purpose) []string {
		return []string{"MILLRACE_DATABASE_URL=" + testkit.As(t, dsn, purpose)}
	}
	relaying, operating := as(migrations.Relay), as(migrations.Operator)
	operate := func(line string) string { return withoutKafka(t, says(t, operating, 0, line)) }
	page := func(r *relay, path string) string {
		code, text := r.get(path)
		assert.Equal(t, http.StatusOK, code, "%s: %s", path, text)
		return withoutKafka(t, text)
	}
	r := startRelayWith(t, relaying, "--broker", "postgres")
	r.becomes("/readyz", http.StatusOK)
	page(r, "/readyz")

	serving := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Consumer, migrations.Writer, migrations.Relay))
	p, err := pipeline.New(serving, pipeline.Config{Broker: pipeline.Postgres}, nil)
	require.NoError(t, err)
	require.NoError(t, p.Handle("mails", "orders", func(msg *message.Message) error {
		if msg.UUID == "bad" {
			return event.Permanent(errors.New("no address"))
		}
		return nil
	}))
	endpoints, err := p.Endpoints(nil)
	require.NoError(t, err)
	stop := testkit.Run(t, p)
	commit(t, db, "orders", "good", "bad")
	awaitTrue(t, db, "select exists (select from millrace.inbox_lag where next >= 2 and lag = 0)")
	const labels = `{consumer="mails",topic="orders"} `
	scrape := httptest.NewRecorder()
	endpoints.ServeHTTP(scrape, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	assert.Contains(t, withoutKafka(t, scrape.Body.String()), "millrace_group_members"+labels+"1")
	assert.Contains(t, operate("lag --json"), `"reader"`)
	assert.NotContains(t, operate("top --interval 100ms"), "not running")
	console := startConsole(t, operating)
	assert.Regexp(t, "(?s)Read by.*dead letters", page(console, "/consumers"))
	console.stop(syscall.SIGTERM, 0)

	stop()
	commit(t, db, "orders", "c", "d", "e")
	awaitTrue(t, db, "select count(*) = 6 from millrace.outbox_receipt") // with the dead letter's record
	for _, line := range []string{"group_lag" + labels + "3", "group_members" + labels + "0", "group_measured 1", "broker_postgres 1"} {
		assert.Contains(t, page(r, "/metrics"), "millrace_"+line)
	}
	assert.Contains(t, withoutKafka(t, says(t, relaying, 0, "doctor --json")), "mails has 3 unread events in orders")
	for line, want := range map[string]string{
		"lag": `mails\W+orders\W+3\W.*no process`,
		"lag --group mails --topic orders --json":              `"lag": 3`,
		"top --interval 100ms":                                 `(?s)LOG.* 3 lag.*Consumer is not running: mails`,
		"doctor --for operator":                                "consumer.members",
		"consume --topic orders --max 5":                       `"event_id":"e"`,
		"consume --topic orders --from newest --timeout 100ms": "^$",
		"consume --topic other --timeout 100ms":                "No event has been sent",
		"event trace good":                                     `log\W+sent`,
		"event search --topic orders":                          "good",
		"outbox stats":                                         "sent",
		"outbox show good":                                     "sent",
		"relay status":                                         "64",
		"carrier status":                                       "relay",
		"inbox stats":                                          "mails",
		"dlq groups":                                           "no address",
		"dlq show bad":                                         "no address",
		"dlq replay --consumer mails --dry-run":                "--confirm 1",
	} {
		assert.Regexp(t, want, operate(line), line)
	}
	assert.Contains(t, says(t, operating, 5, "lag --group mail"), `"mails"`)
	says(t, operating, 4, "consume --topic orders --max 100 --timeout 100ms")
	for _, line := range []string{
		"outbox confirm --topic orders --partitions 2 --dry-run", "carrier switch debezium --dry-run", "adopt plan --consumer mails --topic orders", "doctor --topic orders",
	} {
		assert.Contains(t, says(t, operating, 2, line), "PostgreSQL is the broker")
	}

	for _, role := range []migrations.Purpose{migrations.Reconcile, migrations.Retention} {
		upkeep := startRelayWith(t, as(role), "--roles", string(role))
		assert.Contains(t, page(upkeep, "/metrics"), "millrace_group_lag"+labels+"3", role)
		awaitTrue(t, db, "select exists (select from millrace.ledger_run where balanced)")
		upkeep.stop(syscall.SIGTERM, 0)
		assert.NotContains(t, withoutKafka(t, upkeep.text()), "ERROR")
	}

	console = startConsole(t, operating) // with no cached reading
	assert.Contains(t, page(console, "/"), "Consumer mails is not running; 3 events wait")
	for path := range strings.FieldsSeq("consumers failures event?id=bad event?id=e search outbox reconciliation retention jobs audit consumer-pause?consumer=mails dlq-replay?consumer=mails") {
		page(console, "/"+path)
	}
	console.stop(syscall.SIGTERM, 0)

	says(t, []string{"MILLRACE_DATABASE_URL=" + dsn}, 0, "retention forget mails --reason gone")
	assert.NotContains(t, operate("lag --json"), "topics_without_consumer", "neither dead letters nor a forgotten consumer's events count")
	commit(t, db, "odrers", "f", "g")
	awaitTrue(t, db, "select millrace.log_end('odrers') = 2")
	assert.Regexp(t, `(?s)"topics_without_consumer".*"odrers".*no consumer: odrers \(events: 2\)\.`, operate("lag --json"))
	assert.Contains(t, says(t, relaying, 0, "doctor --json"), "1 topic without a consumer. Nobody consumes odrers (events: 2)")
	assert.NotContains(t, page(r, "/metrics"), "millrace_group_lag")
	r.stop(syscall.SIGTERM, 0)
	assert.NotContains(t, withoutKafka(t, r.text()), "ERROR")
}

func TestBrokerMismatch(t *testing.T) {
	t.Parallel()
	const relay = "run --listen 127.0.0.1:0"
	kafka := " --kafka-brokers " + testkit.Kafka(t)[0]
	db, dsn := testkit.MigratedDatabase(t)
	alone := []string{"MILLRACE_DATABASE_URL=" + dsn}
	withoutKafka(t, says(t, alone, 0, "doctor --broker postgres"))
	assert.Contains(t, says(t, alone, 2, "lag"), "no Kafka is given", "a command that reads has stored nothing")
	testkit.Exec(t, db, "select millrace.require_broker('postgres')")
	assert.Contains(t, says(t, alone, 2, relay), "MILLRACE_BROKER=postgres")
	assert.Contains(t, says(t, alone, 2, relay+kafka), "millrace broker switch kafka")
	assert.Contains(t, says(t, alone, 0, "lag"+kafka), "no consumer")

	db, dsn = testkit.MigratedDatabase(t)
	outside := []string{"MILLRACE_DATABASE_URL=" + dsn, "MILLRACE_BROKER=postgres"}
	testkit.Exec(t, db, "select millrace.require_broker('outside')")
	assert.Contains(t, says(t, outside, 2, relay), "keep that broker")
	for line, code := range map[string]int{"lag": 2, "doctor": 2, "retention run --yes": 2, "outbox stats": 0} {
		assert.Contains(t, says(t, outside, code, line), "Remove that setting")
	}
}

func TestDemoAndDevOnPostgresAlone(t *testing.T) {
	t.Parallel()
	dir := testkit.StateDir(t)
	state := " --state-dir " + dir
	done := run(t, command(t, millrace, nil, strings.Fields("demo --broker postgres --orders 60 --keep --json"+state)...))
	require.Zero(t, done.code, withoutKafka(t, done.stdout+done.stderr))
	var report demoReport
	done.document(t, &report)
	require.Positive(t, report.DuplicatesAbsorbed)
	require.Positive(t, report.Replayed)
	assert.Contains(t, withoutKafka(t, says(t, nil, 0, "lag"+state)), "notifications")
	assert.Contains(t, says(t, nil, 2, "run --listen 127.0.0.1:0"+state), "has PostgreSQL but no Kafka")

	dev := "dev --console-listen 127.0.0.1:0" + state
	assert.Regexp(t, "^postgres\n", withoutKafka(t, says(t, nil, 0, dev+" --broker postgres printenv MILLRACE_BROKER")))
	require.NoDirExists(t, dir+"/kafka-embedded")
	rehearsal := run(t, command(t, millrace, nil, strings.Fields(dev+" printenv DATABASE_URL")...))
	require.Zero(t, rehearsal.code, rehearsal.stderr)
	for _, want := range []string{`until you run "millrace broker switch kafka"`, "DATABASE_URL=" + rehearsal.stdout, "KAFKA_BROKER=", state, " INFO Console is open"} {
		assert.Contains(t, rehearsal.stderr, want)
	}
}

func TestRetentionAsksForARestartAfterTheSwitch(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, "select millrace.require_broker('postgres')")
	cleaner := startRelayWith(t, []string{"MILLRACE_DATABASE_URL=" + dsn, "MILLRACE_RETENTION_INTERVAL=1s"}, "--roles", "retention")
	testkit.Exec(t, db, `update millrace.outbox_carrier set broker = 'outside', log_closed_at = now();
		insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, payload_hash)
		values ('mails', 'e', 'done', 'orders', 0, 0, '')`)
	require.Eventually(t, func() bool { return strings.Contains(cleaner.text(), "restart this command") }, time.Minute, 20*time.Millisecond)
	cleaner.stop(syscall.SIGTERM, 0)
}
