package console_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

// twoKinds leaves 12 dead letters with HTTP 503 and 8 with HTTP 402, in one group.
func twoKinds(t *testing.T) *site {
	s := newSite(t, 200)
	s.exec(`update millrace.inbox set fingerprint = 'f', headers = jsonb_build_object('event_type', 't' || (event_id <= 'e00000030')),
		last_error = event_id || case when event_id <= 'e00000120' then ': HTTP 503' else ': HTTP 402' end,
		owner = case when event_id = 'e00000010' then 'bob' end where state = 'dead'`)
	return s
}

func TestOnlyTickedEventsChange(t *testing.T) {
	t.Parallel()
	s := twoKinds(t)
	require.Contains(t, s.expect(http.StatusConflict, "dlq-discard?ticked=1", "confirm=20&reason=why"), "tick at least one")
	const path = "dlq-discard?ticked=1&tick=billing%2Fe00000010&tick=billing%2Fe00000200"
	require.Contains(t, s.get(path), "tick=billing%2Fe00000010&tick=billing%2Fe00000200", "the confirming form keeps each tick")
	s.expect(http.StatusSeeOther, path, "confirm=2&reason=why")
	require.Equal(t, "e00000010 e00000200", s.value("select string_agg(event_id, ' ' order by event_id) from millrace.inbox where state = 'discarded'"))
	require.Regexp(t, `(?s)inbox.discard.*several.*>2<`, s.get("audit?actor=ann&action=discard&since=1h"))
	require.Contains(t, s.get("audit?actor=bob"), "No change matches")
}

func TestAnUnknownCallIsShownAndItsOutcomeRecorded(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.exec(`insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state) values ('billing', 'e00000010', 'charge', 'the-key', 'begun')`)
	const path = "calls-record?consumer=billing&event=e00000010&step=charge"
	require.Contains(t, s.get(""), "1 external call with an unknown outcome")
	require.Contains(t, s.get("failures"), path)
	require.Contains(t, s.expect(http.StatusOK, "dlq-replay?consumer=billing", ""), "the replay can repeat its effect")
	require.Regexp(t, `(?s)the-key.*outcome unknown`, s.get("event?id=e00000010"))
	require.Contains(t, s.expect(http.StatusOK, path, "outcome="), "millrace calls record --empty --consumer billing")
	s.expect(http.StatusConflict, path, "outcome=receipt&confirm=1")
	s.expect(http.StatusSeeOther, path, "outcome=receipt&confirm=1&reason=why")
	s.expect(http.StatusConflict, path, "outcome=other&confirm=1&reason=why")
	require.Equal(t, "done receipt", s.value("select state || ' ' || convert_from(outcome, 'UTF8') from millrace.external_effect"))
	require.Contains(t, s.get("event?id=e00000010"), "step charge, by ann: why")
	require.NotContains(t, s.get(""), "unknown outcome")
}

// parkCall parks a dead letter for an hour, after a call without an outcome.
func (s *site) parkCall(id string) {
	s.exec(`update millrace.inbox set state = 'parked', due_at = now() + interval '1 hour' where event_id = '` + id + `';
		insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state) values ('billing', '` + id + `', 'charge', 'the-key', 'begun')`)
}

func TestAParkedEventShowsItsNextAttemptAndItsCalls(t *testing.T) {
	t.Parallel()
	s := newSite(t, 20)
	s.parkCall("e00000010")
	require.Regexp(t, `(?s)Next attempt.*charge.*begun.*the-key`, s.get("event?id=e00000010"))
	require.Contains(t, s.get("dlq-correct?consumer=billing&event=e00000010"), "A correction makes that call again")
}
