//go:build gate

package console_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachErrorOfAGroupIsCountedAndCanBeSelected(t *testing.T) {
	t.Parallel()
	s := twoKinds(t)
	require.Contains(t, s.get("failures"), "19 unassigned")
	for _, path := range []string{"failures", "dlq-replay?group=f", "dlq-discard?group=f"} {
		require.Regexp(t, `(?s)…: HTTP 503.{0,80}>12\b.*…: HTTP 402.{0,80}>8\b`, s.get(path), path)
	}
	for query, command := range map[string]string{
		"pattern=" + url.QueryEscape("…: HTTP 402"): "--pattern '…: HTTP 402' --confirm 8",
		"error=503": "--error 503 --confirm 12", "type=ttrue": "--type ttrue --confirm 3", "until=11h": "--until 11h --confirm 10",
	} {
		require.Contains(t, s.get("dlq-replay?"+query), command)
	}
	s.expect(http.StatusBadRequest, "failures?until=soon", "")
}

func TestThePageOfDeadLettersNamesParkedEvents(t *testing.T) {
	t.Parallel()
	const notice = "Parked events wait"
	require.NotContains(t, newSite(t, 20).get("failures"), notice)
	s := newSite(t, 20)
	s.exec(`update millrace.inbox set state = 'parked', due_at = now() + '1 hour', fingerprint = 'f',
		created_at = '2020-02-03T12:00Z', updated_at = now() where state = 'dead'`)
	require.Regexp(t, `(?s)`+notice+`.*state=parked.*2 of billing on orders.*No dead event matches`, s.get("failures"))
	require.NotContains(t, s.get("failures?consumer=mail"), notice)
	parked := s.get("failures?state=parked")
	require.NotContains(t, parked, notice)
	require.Regexp(t, `data-label="Since">.*2020-02-03`, parked)
}

func TestWaitingIsVisibleAndEndsWithRetryNow(t *testing.T) {
	t.Parallel()
	s := newSite(t, 10)
	s.startRelay()
	s.parkCall("e00000010")
	s.exec(`update millrace.inbox set created_at = now() - interval '3 hours' where state = 'parked';
		insert into millrace.inbox_subscription (consumer, topic) values ('audit', 'orders')`)
	s.says("warn: Consumer billing has parked 1 event, for up to 3 h")
	require.Regexp(t, `(?s)billing.*warn">retrying.*<b>3 h</b>.*<b>audit`, s.get("consumers"))
	require.Contains(t, s.get("outbox"), "1 parked or blocked event")
	require.Regexp(t, `(?s)By consumer and error.*dlq-retry\?.*Next attempt`, s.get("failures?state=waiting"))
	require.Contains(t, s.get("dlq-retry?state=waiting&consumer=billing"), "millrace dlq retry --consumer billing --confirm 1")
	s.expect(http.StatusSeeOther, "dlq-retry?state=waiting&consumer=billing", "confirm=1&reason=why")
	require.Equal(t, "true", s.value("select (due_at <= now())::text from millrace.inbox where state = 'parked'"))
}
