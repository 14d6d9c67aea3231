package unchanged_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pgxtx"
)

func passOnACopy(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) { return h(msg.Copy()) }
}

func TestMiddlewarePassesACopyOnBesideAHandlerWithATransaction(t *testing.T) {
	t.Parallel()
	s := newService(t, "postgres")
	r := s.replica()
	s.handle(r, s.topic, handlers.ConsumerConfig{}, nil).AddMiddleware(passOnACopy, r.Middleware)
	exact, err := r.Subscriber("exact")
	require.NoError(t, err)
	hold, entered, release := holdAt(t, "a-0")
	defer release()
	r.router.AddConsumerHandler("exact", s.topic, exact, hold).AddMiddleware(r.Middleware)
	s.run(r)
	s.write("a-0", "a-1")
	await(t, entered, "the handler with the transaction runs")
	s.awaitRows("done", 2)
	require.Empty(t, s.errors())
}

func TestErrNoTxNamesTheSettingOnlyInSuchAHandler(t *testing.T) {
	t.Parallel()
	s, contexts := newService(t, "postgres"), make(chan context.Context, 1)
	r := s.start(handlers.ConsumerConfig{}, func(msg *message.Message) error {
		contexts <- context.WithoutCancel(msg.Context())
		return nil
	})
	s.write("a-0")
	inHandler := testkit.Receive(t, contexts)
	for name, call := range map[string]func(ctx context.Context) error{
		"Outbox": func(ctx context.Context) error {
			return r.Outbox().Publish(s.topic, message.NewMessageWithContext(ctx, "1", nil))
		},
		"QueueInsert": func(ctx context.Context) error { return event.QueueInsert(ctx, "insert into t values ($1)", 1) },
		"pgxtx": func(ctx context.Context) error {
			_, err := pgxtx.FromContext(ctx)
			return err
		},
	} {
		for ctx, named := range map[context.Context]bool{inHandler: true, t.Context(): false} {
			err := call(ctx)
			require.ErrorIs(t, err, event.ErrNoTx, name)
			require.Equal(t, named, strings.Contains(err.Error(), "NoTransaction"), "%s: %v", name, err)
		}
	}
	require.NoError(t, r.JoinTx(inHandler, func(ctx context.Context, _ *sql.Tx) error {
		return r.Outbox().Publish("other", message.NewMessageWithContext(ctx, "2", nil))
	}))
}

func TestAnOutageOfTheHandlersOwnDatabaseUsesUpItsAttempts(t *testing.T) {
	t.Parallel()
	s := newService(t, "postgres")
	s.startNoting(parkingForAnHour(), func(*message.Message) error {
		if len(s.seen()) > 1 {
			return nil
		}
		return inbox.ErrInfrastructure
	})
	s.write("a-0")
	require.Equal(t, "parked", s.firstRow("state"))
}

func TestAParkedEventWaitsAsLongAsItsHandlerHasAsked(t *testing.T) {
	t.Parallel()
	s := newService(t, "postgres")
	s.startNoting(parkingForAnHour(), func(*message.Message) error { return event.RetryAfter(errNotYet, 10*time.Minute) })
	s.write("a-0")
	require.Equal(t, "true", s.firstRow("(due_at - now() between '5 minutes' and '15 minutes')::text"))
}

func TestAPermanentErrorOfAHandlerThatInheritsTheContextDeadLettersNoEvent(t *testing.T) {
	t.Parallel()
	s, local := newService(t, "postgres"), gochannel.NewGoChannel(gochannel.Config{PreserveContext: true, BlockPublishUntilSubscriberAck: true}, nil)
	r := s.replica()
	s.handle(r, s.topic, parkingForAnHour(), func(msg *message.Message) error {
		return errors.Join(errNotYet, local.Publish("local", msg.CopyWithContext()))
	})
	refused := event.Permanent(errors.New("no such address"))
	r.router.AddConsumerHandler("mail", "local", local, func(*message.Message) error { return refused }).
		AddMiddleware(wmiddleware.NewIgnoreErrors([]error{refused}).Middleware, r.Middleware)
	s.run(r)
	s.write("a-0")
	require.Equal(t, "parked", s.firstRow("state"))
}

func TestACopyIsHeldAlsoAfterItsEventHasReachedMiddleware(t *testing.T) {
	t.Parallel()
	s := newService(t, "postgres")
	r := s.replica()
	hold, entered, release := holdAt(t, "a-0")
	s.handle(r, s.topic, handlers.ConsumerConfig{}, hold)
	exact, err := r.Subscriber("exact")
	require.NoError(t, err)
	thenACopy := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			<-entered
			defer release()
			if _, err := h(msg); err != nil {
				return nil, err
			}
			return h(msg.Copy())
		}
	}
	var withoutTx atomic.Bool
	r.router.AddConsumerHandler("exact", s.topic, exact, func(msg *message.Message) error {
		_, inTx := event.TxFromContext(msg.Context())
		withoutTx.Store(!inTx)
		return nil
	}).AddMiddleware(thenACopy, r.Middleware)
	defer testkit.Run(t, r.router)()
	defer testkit.Run(t, r.Pipeline)() // it closes first, which ends the hold
	s.write("a-0")
	s.eventually("Middleware gets the copy", func() bool { return withoutTx.Load() || strings.Contains(s.errors(), "has lost its router's context") })
	require.False(testkit.Promise(t), withoutTx.Load())
}

func parkingForAnHour() handlers.ConsumerConfig {
	return handlers.ConsumerConfig{
		Park: &middleware.Park{MinDelay: time.Hour, MaxDelay: time.Hour}, Retry: &middleware.Retry{MaxRetries: middleware.NoRetries},
	}
}

// firstRow waits for an inbox row, and returns the value of an expression for it.
func (s *service) firstRow(expression string) string {
	s.t.Helper()
	s.eventually("the inbox has a row", func() bool { return testkit.Scan[bool](s.t, s.db, "select exists (select from millrace.inbox)") })
	return testkit.Scan[string](s.t, s.db, "select "+expression+" from millrace.inbox")
}
