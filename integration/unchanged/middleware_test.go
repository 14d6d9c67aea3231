package unchanged_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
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

func TestMiddlewareStillHoldsACopyThatNeedsItsTransaction(t *testing.T) {
	t.Parallel()
	s := newService(t, "postgres")
	r := s.replica()
	hold, entered, release := holdAt(t, "a-0")
	s.handle(r, s.topic, handlers.ConsumerConfig{}, hold)
	exact, err := r.Subscriber("exact")
	require.NoError(t, err)
	whileTheOtherRuns := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			<-entered
			defer release()
			return h(msg)
		}
	}
	r.router.AddConsumerHandler("exact", s.topic, exact, func(*message.Message) error {
		t.Error("the handler runs without its transaction")
		return nil
	}).AddMiddleware(whileTheOtherRuns, passOnACopy, r.Middleware)
	defer testkit.Run(t, r.router)()
	defer testkit.Run(t, r.Pipeline)() // it closes first, which ends the hold
	s.write("a-0")
	s.awaitError("has lost its router's context")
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
