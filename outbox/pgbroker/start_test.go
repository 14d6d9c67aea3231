package pgbroker_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/pgbroker"
)

// age moves everything that was written and sent so far into the past.
func (s system) age(by string) {
	testkit.Exec(s, s.db, "update millrace.outbox set created_at = created_at - $1::interval", by)
	testkit.Exec(s, s.db, "update millrace.outbox_log set at = at - $1::interval, written_until = written_until - $1::interval", by)
	testkit.Exec(s, s.db, "update millrace.outbox_receipt_batch set sent_at = sent_at - $1::interval", by)
}

// exempt returns the events for which reconciliation and retention do not expect billing.
func (s system) exempt() []string {
	return testkit.Column[string](s, s.db, `select o.event_id
		from millrace.outbox o join millrace.outbox_receipt r using (shard, position), millrace.inbox_consumer c
		where c.consumer = 'billing' and millrace.before_start(c.new_at, c.starts, r.sent_at, null, null) order by 1`)
}

func TestALateCursorSkipsNothingSinceItsConsumerFirstRan(t *testing.T) {
	s := newSystem(t)
	s.send("a1")
	s.age("1 hour")
	s.send("a2")
	s.age("1 hour")
	testkit.Exec(t, s.db, "insert into millrace.inbox_subscription (consumer, topic, new_at) values ('billing', 'orders', now() - interval '90 minutes')")
	s.read(pgbroker.SubscriberConfig{Consumer: "billing", StartNewest: true}).gets("a2")
	require.Equal(t, []string{"a1"}, s.exempt())

	away := testkit.Begin(t, s.db)
	testkit.Exec(t, away, "select from millrace.ledger_control for update")
	late := s.read(pgbroker.SubscriberConfig{Consumer: "mails", StartNewest: true})
	testkit.AwaitLocks(t, s.db, 1)
	s.send("a3")
	require.NoError(t, away.Rollback())
	late.gets("a3")
}
