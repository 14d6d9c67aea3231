package router_test

import (
	"context"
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
	"github.com/millrace-go/millrace/middleware"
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
	twice := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			_, _ = h(msg)
			return h(msg)
		}
	}
	require.NoError(t, r.Handle("repeats", "orders", ignore, wmiddleware.Recoverer, twice))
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

// outcomes gives an event to the consumers that add adds. It returns each consumer's rows, and how many writes of write have committed.
func outcomes(t *testing.T, add func(r *router.Router, write message.NoPublishHandlerFunc) error) []string {
	t.Helper()
	db, source := testkit.Migrated(t), gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	testkit.Exec(t, db, "create table effect (consumer text, event_id text)")
	r, err := router.New(db, router.Config{
		ConsumeOnly: true, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return source, nil },
		Retry: middleware.Retry{InitialInterval: time.Microsecond}, Park: middleware.Park{MaxRounds: 1, MinDelay: time.Hour, MaxDelay: time.Hour},
	}, nil)
	require.NoError(t, err)
	require.NoError(t, add(r, func(msg *message.Message) error {
		return event.QueueInsert(msg.Context(), "insert into effect (consumer, event_id) values ($1, $2)", middleware.LogFields(msg)["consumer"], msg.UUID)
	}))
	stop := testkit.Run(t, r)
	require.NoError(t, source.Publish("orders", event.New("x", nil, event.WithID("a"), event.PartitionKey("a"))))
	stop()
	return testkit.Column[string](t, db, `select concat_ws(' ', consumer, state, (select count(*) from effect e where e.consumer = i.consumer),
		substring(last_error from 'move \w+|set that deadline itself')) from millrace.inbox i`)
}

func TestWatermillsMiddlewareOfAConsumerIsRolledBackOnlyWhenItActs(t *testing.T) {
	t.Parallel()
	errAway := errors.New("away")
	ignoreErrors := wmiddleware.NewIgnoreErrors([]error{errAway}).Middleware
	wrapped := func(h message.HandlerFunc) message.HandlerFunc { return ignoreErrors(h) }
	timeout, retry := wmiddleware.Timeout(time.Minute), wmiddleware.Retry{MaxRetries: 1}.Middleware
	require.ElementsMatch(testkit.Promise(t), []string{
		"healthy done 1", "ignored parked 0 move IgnoreErrors", "wrapped parked 0 move IgnoreErrors", "retried done 1", "duplicated parked 0 move Duplicator",
	}, outcomes(t, func(r *router.Router, write message.NoPublishHandlerFunc) error {
		failing := func(times int) message.NoPublishHandlerFunc {
			return func(msg *message.Message) error {
				if times--; write(msg) != nil || times >= 0 {
					return errAway
				}
				return nil
			}
		}
		return errors.Join(
			r.Handle("healthy", "orders", write, ignoreErrors, timeout, retry),
			r.Handle("ignored", "orders", failing(9), ignoreErrors, middleware.Recoverer),
			r.Handle("wrapped", "orders", failing(9), wrapped),
			r.Handle("retried", "orders", failing(1), timeout, retry),
			r.Handle("duplicated", "orders", write, wmiddleware.Duplicator))
	}))
}

func TestAHandlersOwnDeadlineCountsOnlyBehindThatOfMiddleware(t *testing.T) {
	t.Parallel()
	reads := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			msg.Context().Deadline()
			return h(msg)
		}
	}
	limited := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			ctx, cancel := context.WithTimeout(msg.Context(), 20*time.Second)
			defer cancel()
			msg.SetContext(ctx)
			return h(msg)
		}
	}
	require.ElementsMatch(testkit.Promise(t), []string{
		"alone done 1", "route done 1", "observed done 1", "restores done 1",
		"limited dead 0 set that deadline itself", "wrapped dead 0 set that deadline itself",
	}, outcomes(t, func(r *router.Router, write message.NoPublishHandlerFunc) error {
		looksUp := func(msg *message.Message) error {
			err := write(msg)
			ctx, cancel := context.WithTimeout(msg.Context(), time.Millisecond)
			defer cancel()
			msg.SetContext(ctx)
			<-ctx.Done()
			return err
		}
		restores := func(msg *message.Message) error {
			defer msg.SetContext(msg.Context())
			return looksUp(msg)
		}
		careless := func(msg *message.Message) ([]*message.Message, error) { <-msg.Context().Done(); return nil, nil }
		return errors.Join(
			r.Handle("alone", "orders", looksUp),
			r.Consume("route", handlers.ConsumerConfig{}, handlers.Route{Topic: "orders", Handler: looksUp}),
			r.Handle("observed", "orders", looksUp, reads),
			r.Handle("restores", "orders", restores, limited),
			r.Handle("limited", "orders", looksUp, limited),
			r.HandleWithEvents("wrapped", "orders", "mails", wmiddleware.Timeout(time.Millisecond)(careless)))
	}))
}
