//go:build gate

package cli_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestCommandsFindTimersAndDelayedEventsWithTheirTimes(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at, payload)
		values ('carts', 'timeout', 'cart-7', 'timer-event', '2040-01-01Z', '{"cart" : 815}');
		insert into millrace.outbox (event_id, topic, partition_key, deliver_at) values ('later', 'orders', 'k', '2041-01-01Z');
		insert into millrace.outbox_pause (topic, actor, reason) values ('orders', 'bob', 'a move')`)
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	for flag, value := range map[string]string{"--key": "cart-7", "--id": "timer-ev", "--contains": `"cart": 815`} {
		assert.Regexp(t, `(?s)timer-event.*due at 2040-01-01`, do(0, "event", "search", flag, value).stdout, flag)
	}
	assert.NotContains(t, do(0, "event", "search", "--key", "cart-7", "--type", "other", "--json").stdout, "timer")
	assert.Contains(t, do(5, "event", "trace", "timer-event").stderr, "due at 2040-01-01")
	assert.Contains(t, do(0, "event", "search", "--key", "k").stdout, "due at 2041-01-01")
	assert.Regexp(t, `(?s)paused by bob: a move.*due at 2041-01-01`, do(0, "event", "trace", "later").stdout)
}

func TestCommandsShowAReplayedEventThatIsParkedAgain(t *testing.T) {
	t.Parallel()
	const replay = "00000000-0000-4000-8000-000000000001"
	db, dsn := testkit.MigratedDatabase(t)
	deadLetter(t, db, "billing", "first")
	deadLetter(t, db, "billing", "second")
	testkit.Exec(t, db, `insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio)
		values ('`+replay+`', 'running', '{}', 'bob', 'mended', 50, 1);
		insert into millrace.replay_event (replay_id, n, consumer, event_id, deaths, result) values ('`+replay+`', 1, 'billing', 'first', 1, 'released');
		update millrace.inbox set state = 'blocked', key_hash = 'k', sequence = length(event_id);
		update millrace.inbox set state = 'parked', due_at = now(), replays = 1, rounds = 1, replay_id = '`+replay+`' where event_id = 'first';
		insert into millrace.inbox_pause (consumer, actor, reason) values ('billing', 'ann', 'a deploy')`)
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	assert.Contains(t, do(0, "jobs", "list").stdout, "1 failed again and parked")
	assert.Regexp(t, `failed again and parked\W+1`, do(0, "dlq", "replay", "--resume", replay, "--dry-run").stdout)
	assert.Regexp(t, `(?s)ann has paused it.*blocks 1 later event.*second`, do(0, "event", "trace", "first").stdout)
	assert.Contains(t, do(0, "event", "trace", "second").stdout, "behind the parked event of its key: first")
}

func TestASingleReplayWarnsIfItsEventIsParkedAgain(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	deadLetter(t, db, "billing", "first")
	// The trigger takes the place of a consumer whose first round fails at once.
	testkit.Exec(t, db, `create function fail_again() returns trigger language plpgsql as $$ begin
			new.rounds := 1; new.last_error := 'HTTP 503'; return new; end $$;
		create trigger fail_again before update on millrace.inbox for each row when (new.state = 'parked') execute function fail_again()`)
	done := operate(t, dsn)(0, "dlq", "replay", "first", "--reason", "mended")
	assert.Contains(t, done.stdout+done.stderr, "warning: the event failed again, and is parked for another round: HTTP 503")
}

func TestAReplaysTableHasTheErrorOfEachFailure(t *testing.T) {
	t.Parallel()
	const replay = "00000000-0000-4000-8000-000000000001"
	db, dsn := testkit.MigratedDatabase(t)
	deadLetter(t, db, "billing", "first")
	testkit.Exec(t, db, `insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio)
		values ('`+replay+`', 'running', '{}', 'bob', 'mended', 50, 1);
		insert into millrace.replay_event (replay_id, n, consumer, event_id, deaths, result) values ('`+replay+`', 1, 'billing', 'first', 1, 'released');
		update millrace.inbox set deaths = 2, replays = 1, last_error = 'HTTP 503', replay_id = '`+replay+`'`)
	assert.Regexp(t, `billing, first\W+failed.*HTTP 503`, operate(t, dsn)(4, "dlq", "replay", "--resume", replay).stdout)
}
