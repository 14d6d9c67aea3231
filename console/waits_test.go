package console_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
	"github.com/millrace-go/millrace/internal/format/header"
)

// replayOfTwo has released two events, and no process collects its results. One is dead again, and the other is parked.
const (
	replayID    = "00000000-0000-4000-8000-000000000001"
	replayOfTwo = `insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio) values ('` + replayID + `', 'running', '{}', 'bob', 'mended', 50, 1);
	insert into millrace.replay_event (replay_id, n, consumer, event_id, deaths, result, at)
	select '` + replayID + `', n, 'billing', 'e000000' || n || '0', 1, 'released', now() from generate_series(1, 2) n;
	update millrace.inbox set replay_id = '` + replayID + `', replays = 1, deaths = 2, last_error = 'still <broken>' where state = 'dead';
	update millrace.inbox set state = 'parked', deaths = 1, rounds = 1, due_at = now() - interval '1 min', last_error = 'HTTP 503' where event_id = 'e00000020'`
)

func TestEachFailureOfAReplayIsShownWithItsError(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(replayOfTwo)
	require.Regexp(t, `(?s)id="failed">2<.*e00000010.*still <broken>.*e00000020.*parked.*HTTP 503`, s.get("replay?id="+replayID))
	for _, path := range []string{"replay?id=" + replayID, "jobs", "failures"} {
		require.Regexp(t, `(?s)>1 failed again<.*>1 failed again and parked<`, s.get(path), path)
	}
	page := s.get("event?id=e00000010&done=1")
	require.Contains(t, page, "The replay has failed in billing, and the event is a dead letter: still <broken>")
	require.NotContains(t, page, "notice good")
	require.Contains(t, s.get("event?id=e00000020"), "The replay has failed in billing, and the event is parked: HTTP 503")

	s.exec("update millrace.inbox set rounds = 0 where event_id = 'e00000020'") // it has not had its attempt
	console.Forget(s.handler)
	require.NotContains(t, s.get("event?id=e00000020"), "has failed in")
	require.NotRegexp(t, "HTTP 503|and parked", s.get("replay?id="+replayID))
}

func TestAReplayedEventNamesThePauseThatHoldsIt(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(replayOfTwo)
	s.expect(http.StatusSeeOther, "consumer-pause?consumer=billing", "confirm=1&reason=deploy")
	for _, path := range []string{"event?id=e00000020", "replay?id=" + replayID} {
		require.Regexp(t, `billing, because ann has paused it: deploy.*href="consumers"`, s.get(path))
	}
	require.NotContains(t, s.get("event?id=e00000020"), "is running")

	s.exec("update millrace.inbox set rounds = 0, updated_at = clock_timestamp() where event_id = 'e00000020'") // replayed during the pause
	console.Forget(s.handler)
	require.Contains(t, s.get("event?id=e00000020"), "check that billing is running")
}

func TestBlockedAndParkedEventsLeadToEachOther(t *testing.T) {
	t.Parallel()
	s := newSite(t, 40)
	s.exec(`update millrace.inbox set state = 'blocked', key_hash = 'k', sequence = substr(event_id, 2)::int where state = 'dead';
		update millrace.inbox set state = 'parked', due_at = now() + interval '1 h', error_class = 'transient', rounds = 2 where event_id in ('e00000010', 'e00000040');
		update millrace.inbox set key_hash = 'other' where event_id = 'e00000040';
		insert into millrace.inbox_call (consumer, event_id, deaths, since, waited) values ('billing', 'e00000010', 0, '2040-01-01Z', '1 h')`)
	require.Regexp(t, `behind the parked event of its key: <a class="id" href="./event\?id=e00000010"`, s.get("event?id=e00000030"))
	require.Regexp(t, `(?s)blocks 2 later events.*event\?id=e00000020.*dead letter if it still fails after <time datetime="2040-01-02T01:00`, s.get("event?id=e00000010"))
	alone := s.get("event?id=e00000040")
	require.NotContains(t, alone, "It blocks")
	require.Contains(t, alone, "Park.MaxRounds. It has had 2 rounds")
}

func TestACopyForTheDeadLetterTopicLeadsToItsOriginal(t *testing.T) {
	t.Parallel()
	s := newSite(t, 10)
	s.exec(`insert into millrace.outbox (event_id, topic, event_type, metadata)
		values ('` + header.DeadLetterPrefix + `billing:e00000010:1', 'orders.dlq', 'order.placed', '{"original_event_id": "e00000010", "consumer_poisoned": "billing"}')`)
	require.Regexp(t, `(?s)<h1>Copy of a dead letter.*a copy of <a class="id" href="./event\?id=e00000010".*failed in billing`, s.get("event?id="+header.DeadLetterPrefix+"billing:e00000010:1"))
	require.NotContains(t, s.get("event?id=e00000010"), "a copy of")
}
