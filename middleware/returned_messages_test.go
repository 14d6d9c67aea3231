package middleware_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestReturnedMessagesShareTheFateOfTheEffect(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: patience}, nil)
	require.NoError(t, err)
	router.AddMiddleware(r.chain()...)
	direct := &recorder{}
	var calls atomicCounter
	router.AddHandler("projection", "orders", r.subscriber(), "invoices", direct, func(msg *message.Message) ([]*message.Message, error) {
		produced := message.NewMessage("", []byte("invoice"))
		if err := write(msg); err != nil || calls.add() == 1 {
			return []*message.Message{produced}, errFailed
		}
		return []*message.Message{produced, msg, event.New("order.noted", nil, event.WithID("own"), event.CausedBy("other"))}, nil
	})
	testkit.Run(t, router)
	in := event.New("order.paid", []byte("{}"), event.WithID("e-1"), event.Meta(event.CorrelationIDKey, "c-1"),
		event.Meta(event.TraceparentKey, "trace"), event.Meta(event.TracestateKey, "state"))
	r.deliver(in, in)

	require.Equal(t, 2, calls.get(), "failed, succeeded; the duplicate was not handled")
	require.Equal(testkit.Promise(t), 1, r.effects())
	require.Empty(t, direct.messages, "nothing is left for the router to publish")
	out := r.published()
	require.Len(t, out, 3)
	for _, row := range out {
		require.Equal(t, "invoices", row.topic)
		require.Equal(t, "c-1", row.metadata[event.CorrelationIDKey])
		require.Equal(t, "trace", row.metadata[event.TraceparentKey])
		require.Equal(t, "state", row.metadata[event.TracestateKey])
	}
	require.Equal(t, "e-1", out[0].metadata[event.CausationIDKey])
	require.Equal(t, "e-1", out[1].metadata[event.CausationIDKey])
	require.NotEqual(t, "e-1", out[1].id, "the incoming message passed on is another event")
	require.Equal(t, "own", out[2].id)
	require.Equal(t, "other", out[2].metadata[event.CausationIDKey])
}

func TestReturnedMessagesInheritBinaryValuesAsText(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(r.chain()...)
	router.AddHandler("projection", "orders", r.subscriber(), "invoices", &recorder{}, func(msg *message.Message) ([]*message.Message, error) {
		copied := event.New("a", nil, event.Meta(event.CorrelationIDKey, msg.Metadata[event.CorrelationIDKey]))
		return []*message.Message{message.NewMessage("", nil), copied, event.New("a", nil, event.Meta(event.CorrelationIDKey, "own"))}, nil
	})
	testkit.Run(t, router)
	r.deliver(event.New("order.paid", nil, event.Meta(event.CorrelationIDKey, "\xff"), event.Meta(event.TraceparentKey, "\x00\x01")))

	out := r.published()
	require.Len(t, out, 3)
	for i, want := range []string{"base64:/w==", "base64:/w==", "own"} {
		require.Equal(t, want, out[i].metadata[event.CorrelationIDKey])
		require.Equal(t, "base64:AAE=", out[i].metadata[event.TraceparentKey])
	}
}

// Returned messages need a key to keep the order of the events that caused them.
func TestReturnedMessagesWithoutAKeyHaveThatOfTheEventTheyFollowFrom(t *testing.T) {
	t.Parallel()
	out := &recorder{}
	r := newRig(t)
	handle := middleware.Dedup{DB: r.db, Consumer: "projection", Outbox: out, OutboxTopic: "invoices"}.Middleware(
		func(*message.Message) ([]*message.Message, error) {
			return []*message.Message{
				message.NewMessage("", nil), event.New("a", nil, event.PartitionKey("")), event.New("a", nil, event.Aggregate("invoice", "7", 1)),
			}, nil
		})
	for key, want := range map[string][]any{"4711": {"4711", "", "7"}, "\xff": {"base64:/w==", "", "7"}, "\x00\x01": {"base64:AAE=", "", "7"}, "": {nil, "", "7"}} {
		msg := event.New("order.paid", nil)
		msg.SetContext(event.ContextWithDelivery(t.Context(), event.Delivery{Topic: "orders", Key: []byte(key)}))
		out.messages = nil
		_, err := handle(msg)
		require.NoError(t, err)
		var got []any
		for _, msg := range out.messages {
			if key, ok := event.Key(msg); ok {
				got = append(got, key)
			} else {
				got = append(got, nil)
			}
		}
		require.Equal(t, want, got, "key %q", key)
	}
}

func TestANilAmongReturnedMessagesIsNamed(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	_, err := middleware.Dedup{DB: r.db, Consumer: "projection", Outbox: &recorder{}, OutboxTopic: "invoices"}.Middleware(
		func(*message.Message) ([]*message.Message, error) { return []*message.Message{nil}, nil })(event.New("order.paid", nil))
	require.ErrorContains(t, err, "message 1 of those that the handler returned is nil")
	require.True(t, event.IsPermanent(err))
}

func TestIDsOfReturnedMessagesAreTheSameForTheSameInput(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ids := map[string]bool{}
	for range 2 {
		out := &recorder{}
		testkit.Exec(t, r.db, "delete from millrace.inbox")
		_, err := middleware.Dedup{DB: r.db, Consumer: "projection", Outbox: out, OutboxTopic: "invoices"}.Middleware(
			func(*message.Message) ([]*message.Message, error) {
				return []*message.Message{message.NewMessage("", nil), message.NewMessage("", nil)}, nil
			})(event.New("order.paid", nil, event.WithID("e-1")))
		require.NoError(t, err)
		for _, msg := range out.messages {
			require.NoError(t, naming.ValidateID(msg.Metadata[event.IDKey]))
			ids[msg.Metadata[event.IDKey]] = true
		}
	}
	require.Len(t, ids, 2)
}

func TestReturnedMessagesWithoutAnOutboxAreRefusedNotLost(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	handler := func(msg *message.Message) ([]*message.Message, error) {
		return []*message.Message{event.New("invoice.due", nil)}, write(msg)
	}
	_, err := middleware.Dedup{DB: r.db, Consumer: "projection"}.Middleware(handler)(event.New("order.paid", nil))
	require.ErrorIs(t, err, delivery.ErrNoOutbox)
	require.True(t, event.IsPermanent(err))
	_, err = middleware.Dedup{DB: r.db, Consumer: "projection", Outbox: r.outbox}.Middleware(handler)(event.New("order.paid", nil))
	require.ErrorIs(t, err, delivery.ErrNoOutboxTopic)
	require.Zero(testkit.Promise(t), r.effects())
}

// A handler may pass the incoming message on, changed. Its next attempt gets the message as it was, and a duplicate is still known as one.
func TestWhatAHandlerDoesToItsMessageIsGoneInTheNextAttempt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		id     string
		change func(*message.Message)
	}{
		"payload":                  {"e-1", func(m *message.Message) { m.Payload = append([]byte("enriched "), m.Payload...) }},
		"payload without event_id": {"", func(m *message.Message) { m.Payload = append([]byte("enriched "), m.Payload...) }},
		"event_id":                 {"e-1", func(m *message.Message) { m.Metadata.Set(event.IDKey, "derived-"+m.Metadata.Get(event.IDKey)) }},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			router, err := message.NewRouter(message.RouterConfig{CloseTimeout: patience}, nil)
			require.NoError(t, err)
			router.AddMiddleware(r.chain()...)
			var calls atomicCounter
			router.AddHandler("projection", "orders", r.subscriber(), "invoices", &recorder{}, func(msg *message.Message) ([]*message.Message, error) {
				if err := write(msg); err != nil {
					return nil, err
				}
				c.change(msg)
				if calls.add() == 1 {
					return nil, errFailed
				}
				return []*message.Message{msg}, nil
			})
			testkit.Run(t, router)
			in := message.NewMessage("record-1", []byte("body"))
			if c.id != "" {
				in.Metadata.Set(event.IDKey, c.id)
			}
			r.at(in, event.Delivery{Topic: "orders", Partition: 0, Offset: 7, Timestamp: time.Unix(1, 0)})
			r.deliver(in, in) // the second is a redelivery of the same record
			require.Equal(testkit.Promise(t), 1, r.effects())
			require.Empty(t, r.dead())
			published := r.published()
			require.Len(t, published, 1)
			require.NotContains(t, string(published[0].payload), "enriched enriched")
			if name == "event_id" {
				require.Equal(t, "derived-e-1", published[0].id)
			}
		})
	}
}

// Its day has come; a copy that waits for it again, or a dead letter, would be sent with it.
func TestTheDayOfAnEventIsNotThatOfWhatFollowsFromIt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	day := time.Now().Add(time.Hour)
	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: patience}, nil)
	require.NoError(t, err)
	router.AddMiddleware(r.chain()...)
	router.AddHandler("projection", "orders", r.subscriber(), "invoices", &recorder{}, func(msg *message.Message) ([]*message.Message, error) {
		if msg.Metadata[event.IDKey] == "poison" {
			return nil, event.Permanent(errFailed)
		}
		return []*message.Message{msg, event.New("order.reminded", nil, event.DeliverAt(day.Add(time.Hour)))}, nil
	})
	testkit.Run(t, router)
	scheduled := event.New("order.due", nil, event.WithID("poison"), event.DeliverAt(day))
	delay.Message(scheduled, delay.Until(day))
	r.deliver(event.New("order.due", nil, event.DeliverAt(day), event.Meta(delay.DelayedForKey, "1h")), scheduled)

	out := r.published()
	require.Len(t, out, 3)
	require.Empty(t, out[0].metadata[event.DeliverAtKey], "the copy")
	require.NotEmpty(t, out[1].metadata[event.DeliverAtKey], "a day of its own")
	require.Empty(t, out[2].metadata[event.DeliverAtKey], "the dead letter")
	require.Equal(t, scheduled.Metadata[event.DeliverAtKey], out[2].metadata["original_deliver_at"])
	require.Equal(t, 2, r.count("select count(*) from millrace.outbox where deliver_at is null"))
}

func TestAReturnedCopyDoesNotInheritTheNotedUUIDOfItsEvent(t *testing.T) {
	t.Parallel()
	out, incoming := &recorder{}, event.New("order.paid", nil)
	incoming.UUID, incoming.Metadata[event.UUIDKey] = "own", "own"
	_, err := middleware.Dedup{DB: newRig(t).db, Consumer: "projection", Outbox: out, OutboxTopic: "invoices"}.Middleware(message.PassthroughHandler)(incoming)
	require.NoError(t, err)
	require.Len(t, out.messages, 1)
	require.NotContains(t, out.messages[0].Metadata, event.UUIDKey)
}
