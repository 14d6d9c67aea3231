package cli_test

import (
	"bytes"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

const callsOfE1 = `insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, outcome, done_at)
	values ('billing', 'e-1', 'charge', 'key-1', 'begun', null, null), ('mailer', 'e-1', 'mail', 'key-2', 'done', 'sent', now()),
	       ('billing', 'e-1', 'check', 'key-3', 'done', 'fine', now()), ('printer', 'e-1', 'print', 'key-4', 'begun', null, null)`

func TestTraceAndCorrectionNameTheCallsOfEveryConsumer(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	deadLetter(t, db, "billing", "e-1")
	testkit.Exec(t, db, callsOfE1)
	trace := do(0, "event", "trace", "e-1").stdout
	require.Regexp(t, "call done.*mailer.*step mail, idempotency key key-2", trace)
	require.Regexp(t, "call begun.*printer.*key-4", trace)
	require.NotRegexp(t, "call begun.*key-1", trace, "an unknown call is shown once")

	warned := do(0, "dlq", "correct", "e-1", "--tombstone", "--dry-run").stderr
	require.Contains(t, warned, `"mailer" has made the call "mail"`)
	require.Contains(t, warned, `"billing" may have made the call "charge"`)
}

func TestADiscardThatIsInterruptedHalfwayListsWhatItHasDiscarded(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, payload, headers, key_hash, sequence, due_at)
		values ('billing', 'calling', 'parked', 'orders', '', '', '{}', 'k', 1, now()), ('billing', 'follower', 'blocked', 'orders', '', '', '{}', 'k', 2, null);
		insert into millrace.inbox_key (consumer, topic, key_hash) values ('billing', 'orders', 'k');
		insert into millrace.inbox_call (consumer, event_id, lease_until, deaths) values ('billing', 'calling', now() + interval '1 hour', 0)`)
	var out, talk bytes.Buffer
	cmd := command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn}, "dlq", "discard", "--state", "waiting", "--consumer", "billing", "--yes", "--reason", "r")
	cmd.Stdout, cmd.Stderr = &out, &talk
	require.NoError(t, cmd.Start())
	require.Eventually(t, func() bool { // the second transaction has begun, so the command knows that the first has committed
		return testkit.Scan[bool](t, db, "select exists (select from millrace.inbox where state = 'discarded') and exists (select from millrace.inbox where state = 'parked' and xmax <> '0')")
	}, time.Minute, 5*time.Millisecond)
	require.NoError(t, cmd.Process.Signal(os.Interrupt))
	require.EqualError(t, cmd.Wait(), "exit status 130", talk.String())
	require.Contains(t, out.String(), "follower")
	require.NotContains(t, out.String(), "calling")
	require.Contains(t, talk.String(), "Only the listed events are discarded")
}
