package adopt_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestASecondMoveRepeatsNothingThatTheOldCodeHasHandled(t *testing.T) {
	t.Parallel()
	failing := map[string]error{"audit": nil, "billing": event.RetryAfter(errors.New("a bug"), time.Hour)}
	for name, c := range map[string]struct {
		firstStage bool
		consumers  map[string]error
		rows       string // of the inbox, before the rollback
		oldCode    string // the last event that the old code handles
		want       string // what Millrace's billing has handled in the end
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
			s.consumeAlone(c.firstStage, "count(*) = "+c.rows+" from millrace.inbox", c.consumers)
			s.follow(s.run(3, rollingBack()...).Problems[0])
			s.run(0, rollingBack()...)
			s.exec("update "+offsets+` set offset_acked = (select "offset" from `+table+" where uuid = $1)", c.oldCode)
			s.writePlain("d")

			s.run(0, s.importing("--broker", "postgres", "--plain-topic", s.topic)...)
			s.exec("update millrace.inbox set due_at = now() where state = 'parked'")
			const handled = "string_agg(event_id, ' ' order by event_id) from millrace.inbox where consumer = 'billing' and state = 'done'"
			s.consumeAlone(c.firstStage, "(select "+handled+") like '%d'", map[string]error{"billing": nil})
			require.Equal(testkit.Promise(t), c.want, s.value(handled))
			s.run(0, "reconcile", "run", "--broker", "postgres")
		})
	}
}
