package adopt_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const handledByBilling = "string_agg(event_id, ' ' order by event_id) from millrace.inbox where consumer = 'billing' and state = 'done'"

func TestASecondMoveRepeatsNothingThatTheOldCodeHasHandled(t *testing.T) {
	t.Parallel()
	failing := map[string]error{"audit": nil, "billing": event.RetryAfter(errors.New("a bug"), time.Hour)}
	for name, c := range map[string]struct {
		atLeastOnce bool
		consumers   map[string]error
		rows        string // of the inbox, before the rollback
		oldCode     string // the last event that the old code handles
		want        string // what Millrace's billing has handled in the end
	}{
		"never started":            {false, nil, "0", "c", "d"},
		"unread":                   {true, failing, "4", "c", "a d"},
		"parked":                   {false, failing, "6", "c", "a d"},
		"unread, and still a copy": {true, failing, "4", "b", "a c d"},
		"parked, and still a copy": {false, failing, "6", "b", "a c d"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := importedAlone(t)
			s.consumeAlone(c.atLeastOnce, "count(*) = "+c.rows+" from millrace.inbox", c.consumers)
			s.follow(s.run(3, rollingBack()...).Problems[0])
			s.run(0, rollingBack()...)
			s.exec("update "+offsets+` set offset_acked = (select "offset" from `+table+" where uuid = $1)", c.oldCode)
			s.writePlain("d")

			s.run(0, s.importing("--broker", "postgres", "--plain-topic", s.topic)...)
			s.exec("update millrace.inbox set due_at = now() where state = 'parked'")
			s.consumeAlone(c.atLeastOnce, "(select "+handledByBilling+") like '%d'", map[string]error{"billing": nil})
			require.Equal(testkit.Promise(t), c.want, s.value(handledByBilling))
			s.run(0, "reconcile", "run", "--broker", "postgres")
		})
	}
}

// A rollback does not wait for a forgotten consumer, so nobody gives its later events to the old code.
func TestASecondMoveDeliversWhatWasSentAfterTheConsumerWasForgotten(t *testing.T) {
	t.Parallel()
	s := importedAlone(t)
	s.consumeAlone(false, "count(*) = 6 from millrace.inbox", map[string]error{"audit": nil, "billing": nil})
	s.run(0, "retention", "forget", "billing", "--topic", s.topic, "--reason", "stopped for repairs")
	s.writePlain("d")
	s.consumeAlone(false, "count(*) = 7 from millrace.inbox", map[string]error{"audit": nil})
	s.run(0, rollingBack()...)
	s.writePlain("e")

	s.run(0, s.importing("--broker", "postgres", "--plain-topic", s.topic)...)
	s.consumeAlone(false, "(select "+handledByBilling+") like '%e'", map[string]error{"billing": nil})
	require.Equal(testkit.Promise(t), "a b c d e", s.value(handledByBilling))
}
