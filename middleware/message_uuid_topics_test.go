package middleware_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	stock "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// byUUID returns a function that delivers a message of plain Watermill, which has no event_id.
func (r *rig) byUUID(dedup middleware.Dedup, handler message.NoPublishHandlerFunc) func(topic string, msg *message.Message) {
	handle := middleware.IDFromUUID(middleware.DeadLetter{DB: r.db, Consumer: dedup.Consumer}.Middleware(dedup.Middleware(withoutEvents(handler))))
	return func(topic string, msg *message.Message) {
		r.t.Helper()
		_, err := handle(from(r.t.Context(), topic, msg))
		require.NoError(r.t, err)
	}
}

func TestOneUUIDOnTwoTopicsIsTwoEvents(t *testing.T) {
	aloneAndInBatches(t, func(t *testing.T, r *rig, dedup middleware.Dedup, log *testkit.Log) {
		deliver, msg := r.byUUID(dedup, write), message.NewMessage("u-1", []byte("{}"))
		for _, topic := range []string{"placed", "paid", "placed", "paid"} {
			deliver(topic, msg)
		}
		require.Equal(testkit.Promise(t), 2, r.effects())
		require.Empty(t, log.Errors(""))

		msg.Metadata[stock.PoisonedTopicKey], msg.Metadata[stock.ReasonForPoisonedKey] = "placed", "away"
		deliver("retries", msg)
		require.Equal(testkit.Promise(t), 2, r.effects())
	})
}

func TestAMessageOfASecondTopicThatFailsIsNotLost(t *testing.T) {
	aloneAndInBatches(t, func(t *testing.T, r *rig, dedup middleware.Dedup, _ *testkit.Log) {
		msg, fail := message.NewMessage("u-1", []byte("{}")), func(*message.Message) error { return event.Permanent(errFailed) }
		r.byUUID(dedup, write)("placed", msg)
		r.byUUID(dedup, fail)("paid", msg)
		require.Equal(testkit.Promise(t), 1, r.rows("dead"))

		nacked := from(t.Context(), "shipped", msg)
		_, err := middleware.IDFromUUID(dedup.Middleware(withoutEvents(fail)))(nacked)
		require.ErrorIs(t, err, errFailed)
		r.byUUID(dedup, write)("shipped", nacked) // watermill-kafka's subscriber sends a copy of the nacked message
		require.Equal(testkit.Promise(t), 2, r.effects())
	})
}

func TestAMessageThatAnEarlierReleaseStoredAsAMismatchTakesNoSecondEffect(t *testing.T) {
	aloneAndInBatches(t, func(t *testing.T, r *rig, dedup middleware.Dedup, _ *testkit.Log) {
		deliver := r.byUUID(dedup, write)
		deliver("placed", message.NewMessage("u-1", []byte("1")))
		deliver("paid", event.New("order.paid", []byte("2"), event.WithID("u-1"))) // an event_id has the rule that a UUID had
		require.Equal(t, 1, r.rows("dead"))

		deliver("paid", message.NewMessage("u-1", []byte("2")))
		require.Equal(testkit.Promise(t), 1, r.effects())
	})
}

func TestAPoisonCopyThatArrivesBeforeItsOriginalIsTheSameEvent(t *testing.T) {
	aloneAndInBatches(t, func(t *testing.T, r *rig, dedup middleware.Dedup, _ *testkit.Log) {
		deliver, original := r.byUUID(dedup, write), message.NewMessage("u-1", []byte("{}"))
		poison := original.Copy()
		poison.Metadata[stock.PoisonedTopicKey] = "placed"
		deliver("retries", poison)
		deliver("placed", original)
		require.Equal(testkit.Promise(t), 1, r.effects())

		deliver("paid", original)
		require.Equal(testkit.Promise(t), 2, r.effects())
	})
}

// joiningPublisher asks for each message's transaction, as the outbox does.
type joiningPublisher struct{ message.Publisher }

func (joiningPublisher) Publish(_ string, messages ...*message.Message) error {
	if _, ok := event.TxFromContext(messages[0].Context()); !ok {
		return event.ErrNoTx
	}
	return nil
}

func TestAPoisonMessageThatIsPoisonedAgainStaysTheEventOfItsOriginal(t *testing.T) {
	aloneAndInBatches(t, func(t *testing.T, r *rig, dedup middleware.Dedup, _ *testkit.Log) {
		poisonQueue, err := stock.PoisonQueue(joiningPublisher{}, "given-up")
		require.NoError(t, err)
		original := message.NewMessage("u-1", []byte("{}"))
		poison := original.Copy()
		poison.Metadata[stock.PoisonedTopicKey] = "placed"
		fail := withoutEvents(func(*message.Message) error { return errFailed })
		_, err = middleware.IDFromUUID(dedup.Middleware(poisonQueue(fail)))(from(t.Context(), "retries", poison))
		require.NoError(t, err)
		require.Equal(t, 1, r.rows("done"))

		r.byUUID(dedup, write)("placed", original)
		require.Zero(testkit.Promise(t), r.effects())
	})
}
