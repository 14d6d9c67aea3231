//go:build gate

package cli_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// stuckNotes has the events s-1 to s-100 of billing, of which mail has the second too.
const stuckNotes = `insert into millrace.inbox_stuck (consumer, event_id, subscription, message_uuid, topic, kafka_partition, kafka_offset,
	payload_hash, state, since, last_error, lease_until)
	select consumer, 's-' || n, gen_random_uuid(), 'u-' || n, 'orders', n, 7, '', 'nacked', now() - interval '1 hour' / n, E'no price\x1b', 'infinity'
	  from (select 'billing', generate_series(1, 100) union all select 'mail', 2) s(consumer, n)`

func TestCommandsShowTheOldestStuckEventsAndTheirJSONAll(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, stuckNotes+"; select millrace.require_broker('postgres')")
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	for _, args := range [][]string{{"dlq", "list"}, {"lag"}, {"top", "--once"}} {
		shown := do(0, args...).stdout
		require.Contains(t, shown, "s-1", args)
		require.NotContains(t, shown, "\x1b", args)
		require.Less(t, strings.Count(shown, "\n"), 30, shown)
		var report struct{ Stuck []map[string]any }
		do(0, append(args, "--json")...).document(t, &report)
		require.Len(t, report.Stuck, 101, args)
		require.Subset(t, report.Stuck[0], map[string]any{"event_id": "s-1", "message_uuid": "u-1", "partition": 1.0, "offset": 7.0})
	}
	require.Contains(t, run(t, command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn}, "doctor")).stdout, "keeps nacking event s-1.")
	require.Contains(t, do(0, "dlq", "list", "--limit", "101").stdout, "s-100")
	require.NotContains(t, do(0, "dlq", "list", "--consumer", "mail").stdout, "billing")
	require.Regexp(t, "stuck.*billing.*partition 3, offset 7, nacked: no price", do(0, "event", "trace", "s-3").stdout)
	require.Contains(t, do(5, "dlq", "discard", "s-3", "--reason", "r").stderr, "dlq set-aside")
}

func TestSetAsideSaysWhyItHasNoResult(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, stuckNotes)
	deadLetter(t, db, "billing", "s-3")
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	do(2, "dlq", "set-aside", "s-1")
	do(0, "dlq", "set-aside", "s-1", "--dry-run")
	do(5, "dlq", "set-aside", "", "--consumer", "mail", "--reason", "r")
	require.Contains(t, do(5, "dlq", "set-aside", "typo", "--reason", "r").stderr, "5 s of nacks")
	require.Contains(t, do(6, "dlq", "set-aside", "s-3", "--reason", "r").stderr, "is dead in consumer billing")
	require.Contains(t, do(2, "dlq", "set-aside", "s-2", "--reason", "r").stderr, "--consumer billing, or mail")
	require.Contains(t, do(4, "dlq", "set-aside", "s-2", "--consumer", "mail", "--reason", "why", "--timeout", "100ms").stderr, "no process has obeyed")
	require.Equal(t, []string{"mail/s-2 why"}, testkit.Column[string](t, db, "select subject || ' ' || reason from millrace.audit"))
	require.Equal(t, []string{"mail"}, testkit.Column[string](t, db, "select consumer from millrace.inbox_stuck where set_aside_at is not null"))
}
