package pipeline_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// replacing is a decorator that publishes the result of replace instead of each message.
type replacing struct {
	message.Publisher
	replace func(*message.Message) *message.Message
}

func (p replacing) Publish(topic string, messages ...*message.Message) error {
	replaced := make([]*message.Message, len(messages))
	for i, msg := range messages {
		replaced[i] = p.replace(msg)
	}
	return p.Publisher.Publish(topic, replaced...)
}

func TestADecoratorThatDropsTheTransactionOfWithTxWritesNothing(t *testing.T) {
	t.Parallel()
	p := openOnKafka(t)
	copying := replacing{p.Publisher(), (*message.Message).Copy}
	rebuild := func(msg *message.Message) *message.Message { return message.NewMessage(msg.UUID, []byte("encrypted")) }
	copyOnlySecond := func(msg *message.Message) *message.Message {
		if string(msg.Payload) == "second" {
			return msg.Copy()
		}
		return msg
	}
	for name, publisher := range map[string]message.Publisher{
		"Copy":               copying,
		"NewMessage":         replacing{p.Publisher(), rebuild},
		"one of a list":      replacing{p.Publisher(), copyOnlySecond},
		"Outbox":             replacing{p.Outbox(), (*message.Message).Copy},
		"under WithEventIDs": outbox.WithEventIDs(copying),
		"under a forwarder":  forwarder.NewPublisher(copying, forwarder.PublisherConfig{}),
		"around a forwarder": replacing{forwarder.NewPublisher(p.Publisher(), forwarder.PublisherConfig{}), (*message.Message).Copy},
	} {
		for _, way := range []string{"outbox", "pgxtx"} {
			tx := beginWith(t, way, p, publisher)
			err := tx.Publish("orders", event.New("order.placed", []byte("first")), plain(t.Context(), "second"))
			require.NoError(t, tx.commit())
			require.Empty(testkit.Promise(t), testkit.Column[string](t, p.DB(), "select topic from millrace.outbox"), name)
			require.ErrorIs(t, err, outbox.ErrNoTx, name)
			require.ErrorContains(t, err, "CopyWithContext", name)
		}
	}
}

func TestADecoratorInsideWithTxSeesTheMessageAsItWas(t *testing.T) {
	t.Parallel()
	p := openOnKafka(t)
	for _, way := range []string{"outbox", "pgxtx"} {
		msg := event.New("order.placed", []byte("{}"))
		tx := beginWith(t, way, p, replacing{p.Publisher(), func(seen *message.Message) *message.Message {
			require.True(t, msg.Equals(seen), "a decorator would sign a mark, or send it to another broker")
			require.True(t, followup.Generated(seen.UUID, seen.Metadata[event.IDKey]), "a consumer would take the id for a chosen one")
			return seen.CopyWithContext()
		}})
		require.NoError(t, tx.Publish("orders", msg))
		require.NoError(t, tx.rollback())
	}
	require.Empty(testkit.Promise(t), testkit.Column[string](t, p.DB(), "select topic from millrace.outbox"))
}

// Two handlers may forward one message at the same time, and only one of them in a transaction.
func TestAMessageCommitsByItselfWhileWithTxPublishesItToo(t *testing.T) {
	t.Parallel()
	p, msg := openOnKafka(t), plain(t.Context(), "order")
	tx := beginWith(t, "outbox", p, replacing{p.Publisher(), func(inTx *message.Message) *message.Message {
		require.NoError(t, p.Publisher().Publish("orders", msg.Copy()))
		return inTx
	}})
	require.NoError(t, tx.Publish("orders", msg))
	require.NoError(t, tx.rollback())
	require.Equal(t, []string{"orders"}, testkit.Column[string](t, p.DB(), "select topic from millrace.outbox"))
}

// auditing is a decorator that also publishes a copy of each message to the topic "audit".
type auditing struct{ message.Publisher }

func (p auditing) Publish(topic string, messages ...*message.Message) error {
	for _, msg := range messages {
		if err := p.Publisher.Publish("audit", msg.Copy()); err != nil {
			return err
		}
	}
	return p.Publisher.Publish(topic, messages...)
}

func TestADecoratorsCopyForAnotherTopicCommitsByItself(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"outbox", "pgxtx"} {
		p := openOnKafka(t)
		tx := beginWith(t, way, p, auditing{p.Publisher()})
		for range 2 { // only the first copy is held
			require.NoError(t, tx.Publish("orders", plain(t.Context(), "order")), way)
		}
		require.NoError(t, tx.rollback())
		require.Equal(t, []string{"audit", "audit"}, testkit.Column[string](t, p.DB(), "select topic from millrace.outbox"), way)
	}
}

// renaming is a decorator that publishes a copy to another topic instead of the message.
type renaming struct {
	message.Publisher
	clone func(*message.Message) *message.Message
}

func (p renaming) Publish(topic string, messages ...*message.Message) error {
	return p.Publisher.Publish("eu."+topic, p.clone(messages[0]))
}

func TestARenamedEventNeverOutlivesTheTransactionOfWithTx(t *testing.T) {
	t.Parallel()
	p := openOnKafka(t)
	for _, way := range []string{"outbox", "pgxtx"} {
		tx := beginWith(t, way, p, renaming{p.Publisher(), (*message.Message).Copy})
		err := tx.Publish("orders", plain(t.Context(), "order"))
		require.NoError(t, tx.rollback())
		require.Empty(testkit.Promise(t), testkit.Column[string](t, p.DB(), "select topic from millrace.outbox"), way)
		require.ErrorIs(t, err, outbox.ErrNoTx, way)
	}
	tx := beginWith(t, "outbox", p, renaming{p.Publisher(), (*message.Message).CopyWithContext})
	require.NoError(t, tx.Publish("orders", plain(t.Context(), "order")))
	require.NoError(t, tx.commit())
	require.Equal(t, []string{"eu.orders"}, testkit.Column[string](t, p.DB(), "select topic from millrace.outbox"))
}
