package middleware_test

// These tests put the chain on a router that also has other handlers and other middleware.

import (
	"bytes"
	"context"
	"encoding/gob"
	"fmt"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestWatermillsForwarderDrainsItsMessagesUnderTheChain(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]forwarder.Config{
		"defaults":                       {},
		"own names":                      {HandlerName: "drain", ForwarderTopic: "old"},
		"another format and own handler": {HandlerName: "drain", Marshaler: gobMarshaler{}},
		"another format and own topic":   {ForwarderTopic: "old", Marshaler: gobMarshaler{}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, sent := newRig(t), &recorder{}
			config.Router = message.NewDefaultRouter(nil)
			config.Router.AddMiddleware(r.chain()...)
			_, err := forwarder.NewForwarder(r.source, sent, watermill.NopLogger{}, config)
			require.NoError(t, err)
			testkit.Run(t, config.Router)

			old := forwarder.NewPublisher(r.source, forwarder.PublisherConfig{ForwarderTopic: config.ForwarderTopic, Marshaler: config.Marshaler})
			require.NoError(t, old.Publish("orders", message.NewMessage("a", nil)))
			require.Len(testkit.Promise(t), sent.messages, 1)
			require.Zero(t, testkit.Scan[int](t, r.db, "select count(*) from millrace.inbox"))
		})
	}
}

type gobMarshaler struct{}

func (gobMarshaler) Marshal(v any) ([]byte, error) {
	var encoded bytes.Buffer
	err := gob.NewEncoder(&encoded).Encode(v)
	return encoded.Bytes(), err
}

func (gobMarshaler) Unmarshal(data []byte, v any) error {
	return gob.NewDecoder(bytes.NewReader(data)).Decode(v)
}

func TestTheErrorOfAMessageWithOnlyAUUIDNamesIDFromUUID(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.router(r.chain(), map[string]message.NoPublishHandlerFunc{"cache": write})
	r.deliver(message.NewMessage("a", nil))
	require.Contains(t, testkit.Scan[string](t, r.db, "select last_error from millrace.inbox"), "put IDFromUUID first")
}

func TestTheErrorOfAReplacedContextNamesTheMiddleware(t *testing.T) {
	t.Parallel()
	r, failed := newRig(t), make(chan error, 1)
	replacing := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			msg.SetContext(context.Background())
			_, err := h(msg)
			failed <- err
			return nil, nil
		}
	}
	r.router(append([]message.HandlerMiddleware{replacing}, r.chain()...), map[string]message.NoPublishHandlerFunc{"projection": write})
	r.deliver(event.New("order.paid", nil))
	require.ErrorContains(t, <-failed, "middleware has replaced the message's context")
}

func TestOuterMiddlewareSeesWhyAnEventWasGivenUp(t *testing.T) {
	t.Parallel()
	r, reasons := newRig(t), make(chan string, 2)
	counting := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			defer func() { reasons <- msg.Metadata[middleware.ReasonPoisonedKey] }()
			return h(msg)
		}
	}
	r.router(append([]message.HandlerMiddleware{counting}, r.chain()...), map[string]message.NoPublishHandlerFunc{"projection": func(msg *message.Message) error {
		if msg.UUID == "bad" {
			return errFailed
		}
		return nil
	}})
	r.deliver(event.New("order.paid", nil, event.WithID("bad")), event.New("order.paid", nil))
	require.Equal(t, errFailed.Error(), <-reasons)
	require.Empty(t, <-reasons)
}

func TestAPublisherThatGetsNoReturnedMessagesIsNamedOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	log, router := watermill.NewCaptureLogger(), message.NewDefaultRouter(nil)
	router.AddMiddleware(middleware.Dedup{DB: r.db, Outbox: r.outbox, Logger: log}.Middleware)
	for name, publisher := range map[string]message.Publisher{
		"local": gochannel.NewGoChannel(gochannel.Config{}, nil), "broker": &recorder{}, "outbox": r.outbox, "silent": &recorder{},
	} {
		router.AddHandler(name, "orders", r.subscriber(), "invoices", publisher, func(*message.Message) ([]*message.Message, error) {
			if name == "silent" {
				return nil, nil
			}
			return []*message.Message{message.NewMessage("", nil)}, nil
		})
	}
	testkit.Run(t, router)
	r.deliver(event.New("order.paid", nil), event.New("order.paid", nil))

	named := map[watermill.LogLevel]string{}
	for level, lines := range log.Captured() {
		for _, line := range lines {
			if strings.HasPrefix(line.Msg, "Returned messages") {
				named[level] += fmt.Sprint(line.Fields["consumer"])
			}
		}
	}
	require.Equal(t, map[watermill.LogLevel]string{watermill.ErrorLogLevel: "local", watermill.InfoLogLevel: "broker"}, named)
}
