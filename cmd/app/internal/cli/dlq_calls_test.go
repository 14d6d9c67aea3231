package cli_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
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
	bury(t, db, "billing", "e-1")
	testkit.Exec(t, db, callsOfE1)
	trace := do(0, "event", "trace", "e-1").stdout
	require.Regexp(t, "call done.*mailer.*step mail, idempotency key key-2", trace)
	require.Regexp(t, "call begun.*printer.*key-4", trace)
	require.NotRegexp(t, "call begun.*key-1", trace, "an unknown call is shown once")

	warned := do(0, "dlq", "correct", "e-1", "--tombstone", "--dry-run").stderr
	require.Contains(t, warned, `"mailer" has made the call "mail"`)
	require.Contains(t, warned, `"billing" may have made the call "charge"`)
}

func TestAnOperatorReplacesOnlyAnOperatorsOutcome(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	role := testkit.As(t, dsn, migrations.Operator)
	do := operate(t, role)
	bury(t, db, "billing", "e-1")
	testkit.Exec(t, db, callsOfE1)
	record := func(code int, args ...string) string {
		return do(code, append([]string{"calls", "record", "e-1", "--reason", "why"}, args...)...).stderr
	}
	for content, warns := range map[string]bool{
		"\xef\xbb\xbf{}": true, "\xff\xfe{\x00}\x00": true, `{ID: 17}`: true, `'{"ID": 17}'`: true, `{"ID": 17}`: false, "sent": false, "\x08\x96\x01": false,
	} {
		file := filepath.Join(t.TempDir(), "outcome")
		require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
		require.Equal(t, warns, strings.Contains(record(0, "--outcome-file", file, "--dry-run"), "broken JSON"), "%q", content)
	}
	require.Contains(t, record(0, "--outcome-file", os.DevNull, "--dry-run"), "file is empty")
	require.NotContains(t, record(0, "--empty", "--dry-run"), "Warning")
	record(5, "--outcome", "1", "--replace")
	require.Contains(t, record(0, "--outcome", `{"ID": 17`), "broken JSON")
	record(5, "--outcome", "1")
	record(5, "--outcome", "1", "--replace", "--step", "check")
	record(0, "--outcome", `{"ID": 17}`, "--replace")

	replace := "select millrace.replace_outcome('billing', 'e-1', $1, 'other', 'a', 'b')"
	asOperator := testkit.Open(t, "pgx", role)
	require.False(t, testkit.Scan[bool](t, asOperator, replace, "check"))
	do(0, "dlq", "discard", "e-1", "--reason", "why")
	record(5, "--outcome", "1", "--replace")
	require.False(t, testkit.Scan[bool](t, asOperator, replace, "charge"))
	require.Equal(t, []string{`{"ID": 17}`, "fine"},
		testkit.Column[string](t, db, "select outcome from millrace.external_effect where consumer = 'billing' order by step"))
	require.Equal(t, 2, testkit.Scan[int](t, db, "select count(*) from millrace.audit where action = 'call.record'"))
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
