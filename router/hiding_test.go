package router_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

func TestMiddlewareThatHidesAFailureOrRepeatsTheHandlerIsLoggedOnce(t *testing.T) {
	t.Parallel()
	source, logger := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil), watermill.NewCaptureLogger()
	r, err := router.New(testkit.Migrated(t), router.Config{
		ConsumeOnly: true, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return source, nil },
	}, logger)
	require.NoError(t, err)
	refuse := func(*message.Message) error { return event.Permanent(errors.New("refused")) }
	swallow := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			produced, _ := h(msg)
			return produced, nil
		}
	}
	require.NoError(t, r.Handle("hides", "orders", refuse, swallow))
	require.NoError(t, r.Handle("repeats", "orders", ignore, wmiddleware.Recoverer, wmiddleware.Duplicator))
	require.NoError(t, r.Handle("succeeds", "orders", ignore, swallow))
	require.NoError(t, r.Handle("fails", "orders", refuse, wmiddleware.Recoverer))
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	<-r.Router().Running()
	require.NoError(t, source.Publish("orders", event.New("x", nil, event.WithID("e-1")), event.New("x", nil, event.WithID("e-2"))))
	require.NoError(t, r.Close())
	require.NoError(t, <-ended)

	var lines []string
	for _, line := range logger.Captured()[watermill.ErrorLogLevel] {
		if line.Msg != "Event is given up" {
			lines = append(lines, fmt.Sprintf("%v %v %.42s", line.Fields["consumer"], line.Fields["event_id"], line.Err))
		}
	}
	require.ElementsMatch(t, []string{
		"hides e-1 the handler failed and its middleware retu",
		"repeats <nil> unsafe order of middleware: move Duplicato",
		"repeats e-1 middleware called the handler twice in one",
	}, lines)
}

func TestThrottleInsideAnAttemptIsLoggedOnce(t *testing.T) {
	t.Parallel()
	source, logger := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil), watermill.NewCaptureLogger()
	r, err := router.New(testkit.Migrated(t), router.Config{
		ConsumeOnly: true, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return source, nil },
	}, logger)
	require.NoError(t, err)
	throttle, route := wmiddleware.NewThrottle(1000, time.Second).Middleware, handlers.Route{Topic: "orders", Handler: ignore}
	require.NoError(t, r.Consume("added before the router's", handlers.ConsumerConfig{}, route))
	r.Router().AddMiddleware(wmiddleware.Recoverer, throttle)
	require.NoError(t, r.Consume("outside", handlers.ConsumerConfig{}, route))
	require.NoError(t, r.Handle("own", "orders", ignore, throttle))
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	<-r.Running()
	require.NoError(t, source.Publish("orders", event.New("x", nil), event.New("x", nil)))
	require.NoError(t, r.Close())
	require.NoError(t, <-ended)

	var named []any
	for _, line := range logger.Captured()[watermill.ErrorLogLevel] {
		require.ErrorContains(t, line.Err, "replace Throttle with handlers.ConsumerConfig.RateLimit")
		named = append(named, line.Fields["consumer"])
	}
	require.ElementsMatch(t, []any{"added before the router's", "own"}, named)
}
