package retention_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/retention"
)

// A relay died between the acknowledgement and the receipt, and none was there for weeks: the event is sent again, new in its topic.
func TestRowsStayThatTellALateDuplicateFromTheFirst(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 1, 20*day)
	r.consumed("projection", "%", 20*day) // the first arrival was acknowledged and handled; its receipt was lost with the relay
	r.sent("%")                           // 20 days later a relay is back and sends it again: a duplicate that is new in its topic
	r.exec("update millrace.outbox_receipt_batch set sent_at = clock_timestamp()")
	r.reconciled()
	for range 3 {
		r.clean(retention.Config{})
	}
	require.EqualValues(t, 1, r.count("select count(*) from millrace.inbox"), "what tells the duplicate of a moment ago to be one is gone")
}

func TestTheOutcomeOfACallStaysWhileItsEventIsStillToBeHandled(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 2, 40*day)
	r.sent("%")
	r.consumed("projection", "e-2", 40*day)
	r.exec(`insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, begun_at, done_at)
		select 'projection', 'e-' || n, 's', 'k' || n, 'done', at, at from (select clock_timestamp() - interval '40 days' as at) t, generate_series(1, 3) n`)
	r.clean(retention.Config{})
	require.EqualValues(t, 1, r.count("select count(*) from millrace.external_effect where event_id = 'e-1'"))
	require.EqualValues(t, 1, r.count("select count(*) from millrace.external_effect"))
}
