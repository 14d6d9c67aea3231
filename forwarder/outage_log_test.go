package forwarder_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestOutageOfManyTopicsBeginsOnceAndEndsWithAnAcknowledgement(t *testing.T) {
	t.Parallel()
	db, log := testkit.Migrated(t), &testkit.Log{}
	broker := &recorder{refuse: func(topic string, _ *message.Message) error {
		if topic == "healthy" {
			return nil
		}
		return errors.New("away")
	}}
	f := runLogged(t, db, broker, newConfig(quick()), log)
	for n := range 5 {
		publish(t, db, fmt.Sprint("topic-", n), orderEvent(n, 1))
	}
	eventually(t, func() bool { return f.Stats().Failed > 20 }, "no failures")
	publish(t, db, "healthy", orderEvent(9, 1))
	eventually(t, func() bool { return receipts(t, db) == 1 }, "the healthy topic waits")
	const begins = "Events could not be sent; trying again until they can: away"
	require.Equal(t, []string{begins}, log.Texts("sent"), "another topic's acknowledgement ends nothing")
	broker.set(nil)
	eventually(t, func() bool { return receipts(t, db) == 6 }, "not sent")
	require.Equal(t, []string{begins, "Events are being sent again"}, log.Texts("sent"))
}

func TestHeldTopicIsLoggedWhenItsHoldBeginsAndEnds(t *testing.T) {
	t.Parallel()
	db, log, broker := testkit.Migrated(t), &testkit.Log{}, &recorder{refuse: without("missing")}
	f := runLogged(t, db, broker, newConfig(quick()), log)
	publish(t, db, "missing", orderEvent(1, 1))
	eventually(t, func() bool { return f.Stats().Failed > 3 }, "no trials")
	broker.set(nil)
	settled(t, db)
	lines := log.Texts("held|sent")
	require.Len(t, lines, 2)
	require.Equal(t, "A held topic takes events again", lines[1])
}

func TestDatabaseThatOnlyReadsIsOneOutage(t *testing.T) {
	t.Parallel()
	db, log := testkit.Migrated(t), &testkit.Log{}
	testkit.Exec(t, db, "alter table millrace.outbox_receipt_batch add constraint refuses check (false)")
	f := runLogged(t, db, &recorder{}, newConfig(quick()), log)
	publish(t, db, "orders", orderEvent(1, 1))
	eventually(t, func() bool { return f.Stats().DatabaseErrors > 20 }, "no failures")
	require.Len(t, log.Texts("The database"), 1)
	require.Len(t, log.Texts("The database refuses the relay"), 1, "this database does answer")
	testkit.Exec(t, db, "alter table millrace.outbox_receipt_batch drop constraint refuses")
	eventually(t, func() bool { return len(log.Texts("The database answers again")) == 1 }, "the end is not logged")
}
