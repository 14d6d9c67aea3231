package cli_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestACorrectionWarnsOfEffectsThatItRepeats(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	testkit.Exec(t, db, "insert into millrace.outbox_topic (topic, partitions) values ('orders', 1)") // this outbox writes the topic
	bury(t, db, "billing", "e-1")
	bury(t, db, "mail", "e-1")
	require.Empty(t, do(0, "dlq", "correct", "e-1", "--consumer", "billing", "--tombstone", "--reason", "r").stderr)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('audit', 'e-1', 'done', 'orders', '')`)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, metadata)
		values ($1::text, 'poison', '{"millrace_poisoned_id": "e-1", "topic_poisoned": "orders", "handler_poisoned": "log"}')`, header.CopyPrefix("e-1")+"0")
	said := do(0, "dlq", "correct", "e-1", "--tombstone", "--dry-run").stderr
	require.Contains(t, said, `A PoisonQueue has taken the original from handler "log"`)
	require.Contains(t, said, "was corrected for billing")
	require.Contains(t, said, "audit has handled the original")
}

func TestCommandsSayWhatHelpsAHandledEventWithoutAKey(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers)
		values ('billing', 'poisoned', 'done', 'orders', '', null), ('billing', 'given-up', 'discarded', 'orders', '', '{}')`)
	require.Contains(t, do(6, "dlq", "replay", "poisoned", "--reason", "r").stderr, "--handled and --event")
	require.NotContains(t, do(6, "dlq", "replay", "given-up", "--reason", "r").stderr, "--handled")
	require.NotContains(t, do(6, "dlq", "correct", "poisoned", "--tombstone", "--reason", "r").stderr, "skips the correction")
	require.Contains(t, do(0, "dlq", "keys").stdout, "without a key are not counted")
}

func TestACorrectionHasTheSizeLimitThatItsRefusalNames(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do, dir := operate(t, dsn), t.TempDir()
	testkit.Exec(t, db, "insert into millrace.outbox_topic (topic, partitions) values ('orders', 1)") // this outbox writes the topic
	bury(t, db, "billing", "e-1")
	require.NoError(t, os.WriteFile(dir+"/payload", make([]byte, 1_100_000), 0o600))
	require.NoError(t, os.WriteFile(dir+"/larger.yaml", []byte("kafka: {max_message_bytes: 2000000}"), 0o600))
	correct := []string{"dlq", "correct", "e-1", "--raw", "--payload", dir + "/payload", "--reason", "r"}
	refusal := do(1, correct...).stderr
	require.Regexp(t, "MaxMessageBytes.*kafka.max_message_bytes", refusal)
	require.Contains(t, refusal, "TOPIC.dlq", "a dead letter's record is as large as its event")
	do(0, append(correct, "--config", dir+"/larger.yaml")...)
}
