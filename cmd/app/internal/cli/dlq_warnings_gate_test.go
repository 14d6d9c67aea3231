//go:build gate

package cli_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestReplayAndRetryWarnOfAConsumerThatMayNotReadItsInbox(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	for _, consumer := range []string{"chain", "stopped", "moved-back"} {
		deadLetter(t, db, consumer, "e-1")
		deadLetter(t, db, consumer, "e-2")
	}
	testkit.Exec(t, db, `insert into millrace.inbox_process (consumer, topic, process, name, types, others, seen_at)
		select unnest('{stopped, moved-back}'::text[]), 'orders', gen_random_uuid(), '', '{}', true, now() - interval '1 day';
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('moved-back', 'e-3', 'done', 'orders', '')`)
	warns := func(line string) {
		said := do(0, strings.Fields(line+" --topic orders --reason r")...).stderr
		require.Regexp(t, "(?s)chain has not declared.*moved-back has not declared", said, line)
		require.Equal(t, 2, strings.Count(said, "warning: Consumer"), said)
	}
	warns("dlq replay --dry-run")
	warns("dlq replay --yes --detach")
	testkit.Exec(t, db, "update millrace.inbox set state = 'parked', due_at = now() + '1 hour' where state = 'dead'")
	warns("dlq retry --yes")
}

func TestAListOfDeadLettersNamesParkedEvents(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	deadLetter(t, db, "mail", "e-1")
	require.Empty(t, do(0, "dlq", "list").stderr)
	deadLetter(t, db, "billing", "e-1")
	deadLetter(t, db, "billing", "e-2")
	testkit.Exec(t, db, "update millrace.inbox set state = 'parked', due_at = now(), created_at = '2020-02-03T12:00Z' where consumer = 'billing'")
	for _, list := range []string{"list", "groups"} {
		require.Regexp(t, "(?s)billing has 2 parked events of topic orders: last.*--state parked", do(0, "dlq", list).stderr)
		require.Empty(t, do(0, "dlq", list, "--consumer", "mail").stderr)
		parked := do(0, "dlq", list, "--state", "parked")
		require.Empty(t, parked.stderr)
		require.Contains(t, parked.stdout, "2020-02-03T12:00:00Z", "since is the first failure")
	}
}

func TestAHintIsGivenOnceAndOnlyWhereItFits(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	do := operate(t, dsn)
	for line, hints := range map[string]int{
		"outbox show e-0": 1, "dlq show e-0": 1, "jobs stop j-0": 0, "inbox dismiss --consumer mail --topic orders --dry-run": 0,
	} {
		require.Equal(t, hints, strings.Count(do(5, strings.Fields(line)...).stderr, "Find event ids"), line)
	}
	for _, id := range []string{"e-1", "e-2"} {
		deadLetter(t, db, "billing", id)
		do(0, "dlq", "replay", id, "--detach", "--reason", "r")
	}
	require.Equal(t, 1, strings.Count(do(0, "jobs", "list").stdout, "waits for a process"))
}
