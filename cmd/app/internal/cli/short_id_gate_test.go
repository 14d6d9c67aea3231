//go:build gate

package cli_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// uuidTail makes a UUID of eight hex digits.
const uuidTail = "-0000-4000-8000-000000000001"

// shortIDFixture has the dead letters aaaaaaaa, which is in the outbox too, and order-0010. Event bbbbbbbb is only stuck, and cccccccc
// has only a call. Two ids begin with dddddddd. The outbox has the whole id eeeeeeee, and the inbox a UUID that begins with it.
func shortIDFixture(t *testing.T) (dsn string) {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	for _, id := range []string{"aaaaaaaa" + uuidTail, "order-0010", "dddddddd" + uuidTail, "dddddddd-1" + uuidTail[2:], "eeeeeeee" + uuidTail} {
		deadLetter(t, db, "billing", id)
	}
	testkit.Exec(t, db, strings.ReplaceAll(`insert into millrace.outbox (event_id, topic) values ('aaaaaaaa…', 'orders'), ('eeeeeeee', 'orders');
		insert into millrace.inbox_stuck (consumer, event_id, subscription, message_uuid, topic, payload_hash, state, since, lease_until)
		values ('billing', 'bbbbbbbb…', gen_random_uuid(), 'u', 'orders', '', 'nacked', now(), 'infinity');
		insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, begun_at)
		values ('billing', 'cccccccc…', 'charge', 'key', 'begun', now() - interval '1 day')`, "…", uuidTail))
	return dsn
}

func TestCommandsThatShowAnEventTakeAShortID(t *testing.T) {
	t.Parallel()
	do := operate(t, testkit.As(t, shortIDFixture(t), migrations.Operator))
	for _, show := range [][2]string{{"dlq", "show"}, {"outbox", "show"}, {"event", "trace"}} {
		assert.Equal(t, do(0, show[0], show[1], "aaaaaaaa"+uuidTail, "--json").stdout, do(0, show[0], show[1], "aaaaaaaa", "--json").stdout)
		assert.Contains(t, do(0, show[0], show[1], "aaaaaaaa").stderr, "It is the start of")
		assert.Contains(t, do(5, show[0], show[1], "dddddddd").stderr, "several event ids")
		do(5, show[0], show[1], "aaaaaaa")
	}
	do(0, "dlq", "show", "aaaaaaaa", "--consumer", "billing")
	do(5, "dlq", "show", "order-001")
	assert.Contains(t, do(0, "event", "trace", "bbbbbbbb").stdout, "stuck")
	assert.Contains(t, do(5, "dlq", "show", "bbbbbbbb").stderr, "dlq set-aside")

	assert.NotContains(t, do(5, "dlq", "show", "eeeeeeee").stderr, uuidTail, "a whole id never means another event")
	assert.NotContains(t, do(0, "outbox", "show", "eeeeeeee").stdout, uuidTail)
}

func TestCommandsThatChangeEventsAskForTheWholeID(t *testing.T) {
	t.Parallel()
	dsn := shortIDFixture(t)
	do := operate(t, dsn)
	for line, start := range map[string]string{
		"dlq replay": "aaaaaaaa", "dlq replay --consumer billing": "aaaaaaaa", "dlq discard": "aaaaaaaa", "dlq correct --tombstone": "aaaaaaaa",
		"dlq set-aside": "bbbbbbbb", "calls record --empty": "cccccccc", "outbox discard": "aaaaaaaa", "erase --event": "aaaaaaaa",
		"reconcile explain missing_in_topic": "aaaaaaaa",
		"reconcile refill --consumer billing --topic orders --handled --until 2020-01-01 --yes --event": "aaaaaaaa",
	} {
		assert.Contains(t, do(5, append(strings.Fields(line), start, "--reason", "r")...).stderr, "give its whole id: "+start+uuidTail, line)
	}
	assert.Contains(t, do(5, "dlq", "retry", "dddddddd", "--reason", "r").stderr, "several event ids")
	assert.NotContains(t, do(5, "dlq", "discard", "eeeeeeee", "--reason", "r").stderr, uuidTail)
	assert.NotContains(t, do(5, "dlq", "discard", "order-001", "--reason", "r").stderr, "order-0010")
	assert.Zero(t, testkit.Scan[int](t, testkit.Open(t, "postgres", dsn), "select count(*) from millrace.audit"))

	piped := command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn}, "dlq", "discard", "-", "--reason", "r")
	piped.Stdin = strings.NewReader("order-0010\naaaaaaaa\n")
	partly := run(t, piped)
	assert.Equal(t, 4, partly.code)
	assert.Contains(t, partly.stderr, "aaaaaaaa"+uuidTail)
	assert.Contains(t, do(0, "dlq", "replay", "eeeeeeee"+uuidTail, "aaaaaaaa", "--detach", "--reason", "r").stderr, "aaaaaaaa"+uuidTail)
}
