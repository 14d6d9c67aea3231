package middleware_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

var onCall = inbox.By{Actor: "operator", Reason: "faulty handler"}

func pausedRig(t *testing.T) *rig {
	r := newRig(t)
	require.NoError(t, r.store.Pause(t.Context(), "billing", onCall, false))
	return r
}

func TestDedupWaitsDuringAPauseAndNothingFails(t *testing.T) {
	t.Parallel()
	r := pausedRig(t)
	var deliveries, failures atomicCounter
	waiting := make(chan struct{})
	firstTwoTimeOut := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			limit := patience
			if n := deliveries.add(); n < 3 {
				limit = tick
			} else if n == 3 {
				close(waiting)
			}
			_, err := wmiddleware.Timeout(limit)(h)(msg)
			if err != nil {
				failures.add()
			}
			return nil, nil // as PoisonQueue does
		}
	}
	r.router([]message.HandlerMiddleware{firstTwoTimeOut, middleware.Dedup{DB: r.db}.Middleware}, map[string]message.NoPublishHandlerFunc{"billing": write})
	acked := make(chan error, 1)
	go func() { acked <- r.source.Publish("orders", event.New("order.paid", nil)) }()
	select {
	case <-waiting:
	case err := <-acked:
		t.Fatal("the message is acknowledged during the pause:", err)
	}
	require.Zero(t, r.effects())
	require.Equal(t, 3, deliveries.get())

	require.NoError(t, r.store.Resume(t.Context(), "billing", onCall, false))
	pause.Of(r.db, "").Note(nil, time.Now()) // spares the wait for the next reading
	require.NoError(t, testkit.Await(t, acked, patience, "the message still waits"))
	require.Equal(testkit.Promise(t), 1, r.effects())
	require.Zero(t, failures.get())
}

func copying(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) { return h(msg.CopyWithContext()) }
}

func TestAContextThatMiddlewareHasCancelledIsNoShutdown(t *testing.T) {
	t.Parallel()
	r := pausedRig(t)
	result := make(chan error, 1)
	cancelled := func(h message.HandlerFunc) message.HandlerFunc { // as Watermill's Timeout leaves it for a retry
		return func(msg *message.Message) ([]*message.Message, error) {
			ctx, cancel := context.WithTimeout(msg.Context(), patience)
			cancel()
			msg.SetContext(ctx)
			_, err := h(msg)
			result <- err
			return nil, nil
		}
	}
	chain := []message.HandlerMiddleware{cancelled, copying, middleware.Dedup{DB: r.db}.Middleware}
	r.router(chain, map[string]message.NoPublishHandlerFunc{"billing": write})
	require.NoError(t, r.source.Publish("orders", event.New("order.paid", nil)))
	require.Error(testkit.Promise(t), <-result, "without an error, the router acknowledges the event")
	require.Zero(t, r.effects())
}

func TestWithoutARouterAPauseIsNoSuccess(t *testing.T) {
	t.Parallel()
	r := pausedRig(t)
	ctx, cancel := context.WithTimeout(t.Context(), tick)
	defer cancel()
	_, err := middleware.Dedup{DB: r.db, Consumer: "billing"}.Middleware(withoutEvents(write))(from(ctx, "orders", event.New("order.paid", nil)))
	require.ErrorIs(t, err, inbox.ErrInfrastructure)
	require.ErrorContains(t, err, "paused")

	_, err = middleware.Dedup{DB: r.db, Consumer: "shipping"}.Middleware(withoutEvents(write))(event.New("order.paid", nil))
	require.NoError(t, err)
	require.Equal(t, 1, r.effects(), "another consumer continues")
}

func TestAReplayPassesAPausedDedup(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.consumer(middleware.DeadLetter{Consumer: "billing"}, failing(&atomicCounter{}))("orders", event.New("order.paid", nil, event.WithID("e-1")))
	require.NoError(t, r.store.Pause(t.Context(), "billing", onCall, false))
	pause.Of(r.db, "").Note([]string{"billing"}, time.Now())
	require.NoError(t, r.store.Replay(t.Context(), "billing", "e-1", onCall))
	r.readInbox(middleware.Dedup{DB: r.db})
	require.Eventually(t, func() bool { return r.effects() == 1 }, patience, tick)
}

// readInbox runs a handler for the replays of the consumer "billing".
func (r *rig) readInbox(dedup middleware.Dedup) {
	replays, err := inbox.NewSubscriber(r.db, inbox.SubscriberConfig{Consumer: "billing", PollInterval: tick}, nil)
	require.NoError(r.t, err)
	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(dedup.Middleware)
	router.AddConsumerHandler("replays", "orders", replays, write)
	testkit.Run(r.t, router)
}

type noKeys struct{}

func (noKeys) IsDuplicate(context.Context, string) (bool, error) { return false, nil }

func TestAPauseThatWouldLoseEventsIsOnlyLogged(t *testing.T) {
	t.Parallel()
	for name, outer := range map[string]message.HandlerMiddleware{
		"Deduplicator": (&wmiddleware.Deduplicator{Repository: noKeys{}}).Middleware, "InstantAck": wmiddleware.InstantAck,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, log := pausedRig(t), &testkit.Log{}
			handle := outer(middleware.Recoverer(middleware.Dedup{DB: r.db, Consumer: "billing", Logger: log}.Middleware(withoutEvents(write))))
			for range 2 {
				_, err := handle(event.New("order.paid", nil))
				require.NoError(t, err)
			}
			require.Equal(t, 2, r.effects())
			require.Len(t, log.Errors("pause cannot hold.*"+name), 1)
		})
	}
}

func TestAPauseLosesNoCopiedMessage(t *testing.T) {
	t.Parallel()
	r := pausedRig(t)
	r.router([]message.HandlerMiddleware{copying, middleware.Dedup{DB: r.db}.Middleware}, map[string]message.NoPublishHandlerFunc{"billing": write})
	acked := make(chan error, 1)
	go func() { acked <- r.source.Publish("orders", event.New("order.paid", nil)) }()
	testkit.Never(t, func() bool { return r.effects() > 0 }, 500*time.Millisecond, tick)
	require.NoError(t, r.store.Resume(t.Context(), "billing", onCall, false))
	require.NoError(t, testkit.Await(t, acked, patience, "the message still waits"))
	require.Equal(testkit.Promise(t), 1, r.effects())
}
