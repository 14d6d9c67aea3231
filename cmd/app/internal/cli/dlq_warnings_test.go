package cli_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestACorrectionWarnsOfEffectsThatItRepeats(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	testkit.Exec(t, db, "insert into millrace.outbox_topic (topic, partitions) values ('orders', 1)") // this outbox writes the topic
	deadLetter(t, db, "billing", "e-1")
	deadLetter(t, db, "mail", "e-1")
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic, partition_key) values ('e-1', 'orders', 'k')")
	require.Empty(t, do(0, "dlq", "correct", "e-1", "--consumer", "billing", "--tombstone", "--reason", "r").stderr)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('audit', 'e-1', 'done', 'orders', '')`)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, metadata)
		values ($1::text, 'poison', '{"millrace_poisoned_id": "e-1", "topic_poisoned": "orders", "handler_poisoned": "log"}')`, header.CopyPrefix("e-1")+"0")
	said := do(0, "dlq", "correct", "e-1", "--tombstone", "--dry-run").stderr
	require.Contains(t, said, `A PoisonQueue has taken the original from handler "log"`)
	require.Contains(t, said, "was corrected for billing")
	require.Contains(t, said, "audit has handled the original")

	testkit.Exec(t, db, `update millrace.inbox set headers = '{"millrace_poisoned": "true"}' where consumer = 'audit'`)
	said = do(0, "dlq", "correct", "e-1", "--tombstone", "--dry-run").stderr
	require.Contains(t, said, "from audit, so the correction becomes a dead letter there")
	require.NotContains(t, said, "skips the correction")
}

func TestTheCorrectionOfADeadLetterWarnsOfTheEventsThatHavePassedIt(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	deadLetter(t, db, "billing", "e-1")
	correct := []string{"dlq", "correct", "e-1", "--tombstone", "--dry-run"}
	require.Contains(t, do(0, correct...).stderr, "any later events of its key", "another service has written it")
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, payload) values ('e-0', 'orders', 'k', ''),
		('e-1', 'orders', 'k', '{"n":1}'), ('e-2', 'orders', 'k', ''), ('x', 'orders', 'other', ''), ('y', 'other', 'k', ''), ('e-3', 'orders', 'k', '')`)
	require.Contains(t, do(0, correct...).stderr, "In billing, the correction runs after 2 later events of its key (e-2, e-3)")
	testkit.Exec(t, db, "update millrace.inbox set state = 'parked', due_at = now()")
	require.NotContains(t, do(0, correct...).stderr, "later event")
}

func TestThePayloadOfADeadLetterIsPrintedByteForByte(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	deadLetter(t, db, "billing", "e-1")
	show := []string{"dlq", "show", "e-1", "--only-payload"}
	for _, payload := range []string{`{"account" : 1203456789012345671}`, "\x00\xff\r\n", ""} {
		testkit.Exec(t, db, "update millrace.inbox set payload = $1", []byte(payload))
		require.Equal(t, payload, do(0, show...).stdout)
	}
	do(2, append(show, "--json")...)
	for _, c := range [][2]string{{"payload = null", "tombstone"}, {`headers = '{"millrace_erased": "true"}'`, "erased"}, {"state = 'done', headers = null", "done"}} {
		testkit.Exec(t, db, "update millrace.inbox set "+c[0])
		refusal := do(1, show...)
		require.Empty(t, refusal.stdout)
		require.Contains(t, refusal.stderr, c[1])
	}
}

func TestADeadLetterShowsHowManyEventsWereRolledBack(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	deadLetter(t, db, "billing", "e-1")
	require.NotContains(t, do(0, "dlq", "show", "e-1").stdout, "rolled back")
	testkit.Exec(t, db, "update millrace.inbox set stack = $1", inbox.Death{Stack: "main.go"}.WithRolledBack(2).Stack)
	require.Regexp(t, "rolled back +2 events", do(0, "dlq", "show", "e-1").stdout)
	require.Regexp(t, `"stack": ?"main.go",\s*"rolled_back_events": ?2`, do(0, "dlq", "show", "e-1", "--json").stdout)
}

func TestEventsWithoutAKeyAreOneRowOfTheKeys(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, record_key)
		select 'billing', 'e-' || n, 'blocked', 'orders', '', '{}', case when n = 4 then ''::bytea end from generate_series(1, 4) n`)
	require.Regexp(t, `(?is)3 +\(no key\).*keys: 2`, do(0, "dlq", "keys").stdout)
	require.Regexp(t, `(?s)"key": ?null.*"count": ?3.*"key": ?"".*"count": ?1`, do(0, "dlq", "keys", "--json").stdout)
}

func TestCommandsSayWhatHelpsAHandledEvent(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers)
		values ('billing', 'poisoned', 'done', 'orders', '', null), ('billing', 'given-up', 'discarded', 'orders', '', '{}')`)
	require.Contains(t, do(6, "dlq", "replay", "poisoned", "--reason", "r").stderr, "--handled and --event")
	require.NotContains(t, do(6, "dlq", "replay", "given-up", "--reason", "r").stderr, "--handled")
	require.NotContains(t, do(6, "dlq", "correct", "poisoned", "--tombstone", "--reason", "r").stderr, "skips the correction")
}

func TestACorrectionHasTheSizeLimitThatItsRefusalNames(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do, dir := operate(t, dsn), t.TempDir()
	testkit.Exec(t, db, "insert into millrace.outbox_topic (topic, partitions) values ('orders', 1)") // this outbox writes the topic
	deadLetter(t, db, "billing", "e-1")
	require.NoError(t, os.WriteFile(dir+"/payload", make([]byte, 1_100_000), 0o600))
	require.NoError(t, os.WriteFile(dir+"/larger.yaml", []byte("kafka: {max_message_bytes: 2000000}"), 0o600))
	correct := []string{"dlq", "correct", "e-1", "--raw", "--payload", dir + "/payload", "--reason", "r"}
	refusal := do(1, correct...).stderr
	require.Regexp(t, "(?s)MaxMessageBytes.*kafka.max_message_bytes", refusal)
	require.Contains(t, refusal, "TOPIC.dlq", "a dead letter's record is as large as its event")
	do(0, append(correct, "--config", dir+"/larger.yaml")...)
}
