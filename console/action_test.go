package console_test

import (
	"net/http"
	"net/url"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

var hiddenField = regexp.MustCompile(`<input type="hidden" name="([^"]*)" value="([^"]*)">`)

// confirmation returns the form that a browser sends when the operator confirms the preview.
func confirmation(preview string) string {
	form := url.Values{"reason": {"why"}}
	for _, field := range hiddenField.FindAllStringSubmatch(preview, -1) {
		form.Set(field[1], field[2])
	}
	return form.Encode()
}

func TestAConfirmationIsRefusedIfAsManyOtherEventsMatch(t *testing.T) {
	t.Parallel()
	const (
		dead = `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, deaths)
			values ('mail', 'seen', 'dead', 'orders', '', '{}', 1)`
		parked = `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at)
			values ('mail', 'seen', 'parked', 'orders', '', '{}', now() + interval '1 hour')`
		otherEvent  = `update millrace.inbox set event_id = 'unseen' where consumer = 'mail'`
		otherParked = `update millrace.outbox_parked p set (shard, position, event_id) = (select shard, position, event_id from millrace.outbox where position = 2)`
		finding     = `with run as (insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
			select gen_random_uuid(), 'done', pg_current_snapshot(), pg_current_wal_lsn(), '', clock_timestamp(), '{}', '{}', false returning id)
			insert into millrace.ledger_finding (run_id, kind, subject) select id, 'no_intent', id::text from run`
	)
	for path, c := range map[string]struct{ before, meanwhile, fields string }{
		"dlq-discard?consumer=mail":        {dead, otherEvent, ""},
		"dlq-replay?consumer=mail":         {dead, otherEvent, ""},
		"dlq-assign?consumer=mail":         {dead, otherEvent, "to=ann"},
		"dlq-retry?consumer=mail":          {parked, otherEvent, ""},
		"outbox-discard?state=quarantined": {quarantine, otherParked, ""},
		"outbox-skip?state=quarantined":    {quarantine, otherParked, ""},
		"outbox-retry?state=quarantined":   {quarantine, otherParked, ""},
		"reconcile-explain?kind=no_intent": {finding, finding, ""},
	} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, 3)
			s.exec(c.before)
			preview := s.expect(http.StatusOK, path, c.fields)
			s.expect(http.StatusConflict, path, c.fields+"&confirm=1&reason=why&previewed=") // a count alone confirms nothing
			s.exec(c.meanwhile)
			audited := s.value("select count(*) from millrace.audit")
			refusal := s.expect(http.StatusConflict, path, confirmation(preview))
			require.Contains(t, refusal, "differ from your preview")
			require.Equal(t, audited, s.value("select count(*) from millrace.audit"))
			s.expect(http.StatusSeeOther, path, confirmation(refusal))
			require.NotEqual(t, audited, s.value("select count(*) from millrace.audit"))
		})
	}
}
