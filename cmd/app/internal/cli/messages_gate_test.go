//go:build gate

package cli_test

import (
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestWrongCommandLinesNameTheFlagBeforeAnythingIsConnected(t *testing.T) {
	t.Parallel()
	payload := savedFile(t, `{}`)
	for message, args := range map[string][]string{
		"--reason is missing":                          {"dlq", "replay", "e"},
		"--max-error-ratio 7":                          {"dlq", "replay", "e", "--reason", "r", "--max-error-ratio", "7"},
		"--rate -1":                                    {"dlq", "replay", "e", "--reason", "r", "--rate", "-1"},
		"--min-results 0":                              {"dlq", "replay", "e", "--reason", "r", "--min-results", "0"},
		"--older-than is missing":                      {"inbox", "purge", "--reason", "r", "--yes"},
		"This deletes rows":                            {"inbox", "purge", "--older-than", "720h", "--reason", "r"},
		"--reason is missing: ":                        {"inbox", "purge", "--older-than", "720h", "--yes"},
		"--payload FILE or --tombstone":                {"dlq", "correct", "e", "--reason", "r"},
		"--reason is missing: say":                     {"dlq", "correct", "e", "--payload", payload},
		"--aggregate-version \"x\"":                    {"dlq", "correct", "e", "--payload", payload, "--reason", "r", "--aggregate-version", "x"},
		"--event-id is the original's":                 {"dlq", "correct", "e", "--payload", payload, "--reason", "r", "--event-id", "e"},
		`unknown command "frobnicate"`:                 {"dlq", "frobnicate", "--state-dir", t.TempDir()},
		`unknown command "frobnicate" fo`:              {"frobnicate", "--state-dir", t.TempDir()},
		"unknown flag: --frobnicate":                   {"--frobnicate"},
		`"--orders" flag: use a number`:                {"demo", "--orders", "many"},
		`"--yes" flag: must be true or false`:          {"dlq", "replay", "e", "--yes=maybe"},
		`"--partitions" flag: the number is too large`: {"outbox", "confirm", "--topic", "x", "--partitions", "2147483648"},
		`"--seed" flag: the number is too large`:       {"lab", "--seed", "18446744073709551616"},
		`unknown command "tcsh"`:                       {"completion", "tcsh"},
	} {
		done := run(t, command(t, millrace, []string{nobodyThere}, args...))
		require.Equal(t, 2, done.code, "%v\n%s\n%s", args, done.stdout, done.stderr)
		require.Contains(t, done.stderr, message, "%v", args)
	}
}

func TestAValueThatDoesNotExistIsRefusedWithItsFlagWhereverItCanBeGiven(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	for _, args := range [][]string{
		{"list"}, {"groups"}, {"export"}, {"replay", "--reason", "r", "--dry-run"}, {"discard", "--reason", "r", "--dry-run"},
		{"assign", "--owner", "ann", "--reason", "r", "--dry-run"},
	} {
		done := do(2, append(append([]string{"dlq"}, args...), "--class", "fatal")...)
		require.Contains(t, done.stderr, "transient, permanent, undecodable, panic, timeout")
	}
	do(0, "dlq", "list", "--class", "infrastructure")
	require.Contains(t, do(2, "outbox", "list", "--state", "dead").stderr, "--state \"dead\" is unknown: use one of scheduled,")
	require.Contains(t, do(2, "outbox", "list", "--limit", "-1").stderr, "--limit")
	require.Contains(t, do(2, "outbox", "pause", "--reason", "r").stderr, "--topic TOPIC or --aggregate")
	require.Contains(t, do(2, "dlq", "list", "--state", "done").stderr, "--state")
	require.Contains(t, do(2, "inbox", "purge", "--older-than", "1h", "--reason", "r", "--yes").stderr, "--override")
}

func TestADryRunOfACorrectionIsRefusedATakenVersion(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	line, payload := filepath.Join(t.TempDir(), "line"), filepath.Join(t.TempDir(), "payload")
	require.NoError(t, os.WriteFile(line, []byte(
		`{"event_id":"e-1","event_type":"order.paid","aggregate_type":"order","aggregate_id":"1","aggregate_version":7,"payload":{"n":1}}`), 0o600))
	require.NoError(t, os.WriteFile(payload, []byte(`{"n":2}`), 0o600))
	do(0, "publish", "--topic", "orders", "--from", line)
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	_, err = store.Bury(t.Context(), inbox.Event{
		Consumer: "billing", ID: "e-1", Delivery: event.Delivery{Topic: "orders"}, HasDelivery: true, Payload: []byte(`{"n":1}`), Attempts: 4,
		Headers: map[string]string{
			event.IDKey: "e-1", event.TypeKey: "order.paid", event.AggregateTypeKey: "order", event.AggregateIDKey: "1", event.AggregateVersionKey: "7",
		},
	}, inbox.Death{Class: inbox.ClassPermanent}, nil)
	require.NoError(t, err)
	correct := []string{"dlq", "correct", "e-1", "--payload", payload, "--reason", "r"}
	for _, dry := range []string{"--dry-run", "--dry-run=false"} {
		refused := do(6, append(correct, dry)...).stderr
		for _, part := range []string{"order/1", "aggregate_version 7", "order.paid", `"orders"`, "--aggregate-version"} {
			require.Contains(t, refused, part)
		}
	}
	var report struct {
		Version int `json:"aggregate_version"`
	}
	for _, dry := range []string{"--dry-run", "--dry-run=false"} {
		do(0, append(correct, dry, "--aggregate-version", "next", "--json")...).document(t, &report)
		require.Equal(t, 8, report.Version)
	}
}

func TestATraceSaysWhyAReplayLeftAnEventOut(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	deadLetter(t, db, "billing", "e-1")
	deadLetter(t, db, "billing", "e-2")
	testkit.Exec(t, db, "update millrace.inbox set replays = 99, last_error = null, first_error = null, error_class = 'permanent' where event_id = 'e-1'")
	do(0, "dlq", "replay", "--consumer", "billing", "--detach", "--reason", "r", "--yes")
	text := do(0, "event", "trace", "e-1").stdout
	require.Contains(t, text, "quarantined, by ")
	require.NotContains(t, text, "permanent: ")
	require.Contains(t, text, "permanent")
}

func mustPassword(t *testing.T, dsn string) string {
	t.Helper()
	parsed, err := url.Parse(dsn)
	require.NoError(t, err)
	password, _ := parsed.User.Password()
	return password
}

func TestAWrongCommandLineNamesTheNearestRightOne(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"event search order-000501": "\n  millrace event search --aggregate order-000501\n",
		"dlq list e-1":              "\n  millrace dlq show e-1\n",
		"dlq lsit":                  "\n  millrace dlq list\n",
		"dlq redrive e-1":           "\n  millrace dlq replay\n",
		"replay":                    "\n  millrace dlq replay\n",
		"dlq show":                  "millrace dlq show EVENT_ID",
		"lag --brokers x":           `Did you mean "--kafka-brokers"?`,
	} {
		done := run(t, command(t, millrace, nil, strings.Fields(line)...))
		require.Equal(t, 2, done.code, line)
		require.Contains(t, done.stderr, want)
	}
}

func TestANameThatMatchesNothingIsSaidWithTheNearest(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	deadLetter(t, db, "billing", "e-1")
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version)
		values ('e-2', 'parcels', 'parcel', 'p-7', 1), ('e-3', 'parcels', 'box', 'p-7', 1)`)
	require.Contains(t, do(0, "outbox", "pause", "--topic", "parcles").stderr, `Did you mean "parcels"?`)
	require.Empty(t, do(0, "outbox", "pause", "--topic", "parcels").stderr)
	require.Contains(t, do(0, "outbox", "pause", "--aggregate", "parcels/p-7").stderr, `Did you mean "parcel/p-7"?`)
	require.Regexp(t, `Did you mean "billing"\?\nNo event matches`, do(0, "dlq", "discard", "--consumer", "Billing", "--dry-run").stderr)
	require.Contains(t, do(0, "dlq", "replay", "--error", "no such text", "--dry-run").stderr, "No event matches")
	require.Contains(t, do(0, "dlq", "replay", "--consumer", "billing", "--dry-run").stdout, "--confirm 1")
	require.Regexp(t, `(?s)box/p-7.*parcel/p-7`, do(0, "event", "search", "--aggregate", "p-7").stdout)
	for _, archive := range []string{t.TempDir(), filepath.Join(t.TempDir(), "absent")} {
		require.Contains(t, do(5, "retention", "restore", "--archive", archive, "--reason", "r", "--yes").stderr, archive)
	}
}

func TestAReplayOfAParkedEventNamesRetry(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	deadLetter(t, db, "billing", "e-1")
	const hint = "millrace dlq retry"
	require.NotContains(t, do(0, "dlq", "replay", "e-1", "--dry-run").stderr, hint)
	testkit.Exec(t, db, "update millrace.inbox set state = 'parked', due_at = '2040-01-01Z'")
	require.Contains(t, do(6, "dlq", "replay", "e-1", "--reason", "r").stderr, hint)
	require.Contains(t, do(0, "dlq", "replay", "--consumer", "billing", "--dry-run").stderr, hint)
	require.Contains(t, do(0, "dlq", "replay", "--consumer", "billing", "--reason", "r", "--yes").stderr, hint)
}

func TestAReplayThatNoConsumerTakesIsSaidAndListed(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	deadLetter(t, db, "billing", "e-1")
	require.Contains(t, do(0, "dlq", "replay", "e-1", "--reason", "r").stdout, `no process of consumer "billing" is running`)
	require.Contains(t, do(0, "dlq", "list").stdout, "e-1")
	var consumer billing
	consumer.run(t, db)
	require.Eventually(t, func() bool { return !strings.Contains(do(0, "dlq", "list").stdout, "e-1") }, time.Minute, 50*time.Millisecond)
}

func TestEventsThatWaitWithoutARelayAreTrouble(t *testing.T) {
	t.Parallel()
	dsn, topic, doctor := doctorFixture(t)
	_, err := testkit.Open(t, "postgres", dsn).ExecContext(t.Context(), `insert into millrace.outbox (event_id, topic) values ('e', $1)`, topic)
	require.NoError(t, err)
	require.Contains(t, doctor(3, nil).stdout, "\n  millrace run\n")
	require.Contains(t, operate(t, dsn)(0, "outbox", "stats").stdout, "no relay is running")
}

func TestEventsThatARelayCannotSendPointToTheBroker(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	testkit.Exec(t, db, `insert into millrace.outbox_relay values (gen_random_uuid(), 'relay', 1, now() + interval '1 hour');
		update millrace.outbox_shard set relay_id = (select relay_id from millrace.outbox_relay), claim_id = gen_random_uuid()`)
	require.NotContains(t, do(0, "outbox", "stats").stdout, "warning")
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, created_at) values ('e', 'orders', now() - interval '2 min')`)
	require.Contains(t, do(0, "outbox", "stats").stdout, "check the broker with: millrace doctor")
}

func TestTheRemedyForAHeldTopicHasALineOfItsOwn(t *testing.T) {
	t.Parallel()
	dsn, topic, doctor := doctorFixture(t)
	remedy := "millrace outbox confirm --topic " + topic + " --partitions 2"
	_, err := testkit.Open(t, "postgres", dsn).ExecContext(t.Context(), `
		insert into millrace.outbox_lane (shard, topic, frontier_snapshot, frontier_position, held, reason, last_error)
		values (3, $1, '1:1:', 0, true, 'unavailable', $2)`, topic, strings.Repeat("long ", 30)+"run: "+remedy)
	require.NoError(t, err)
	do := operate(t, dsn)
	for _, done := range []result{do(0, "outbox", "stats"), do(0, "relay", "status"), doctor(3, nil)} {
		require.Contains(t, done.stdout, "\n  "+remedy+"\n")
	}
}
