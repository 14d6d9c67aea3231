package delivery_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/delivery/lostcontext"
	"github.com/millrace-go/millrace/internal/delivery/transactional"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// answerTo returns the answer that msg has got, or "".
func answerTo(msg *message.Message) answer {
	select {
	case <-msg.Nacked():
		return nack
	case <-msg.Acked():
		return ack
	default:
		return ""
	}
}

// inFlight is an event that a user's router has received, while its pipeline closes.
type inFlight struct {
	*scene
	received *message.Message
	shared   *lostcontext.Tracker
	gone     chan struct{} // closing it ends the subscriber's wait
	answered chan answer
}

func newInFlight(ctx context.Context, t *testing.T) *inFlight {
	t.Helper()
	f := &inFlight{scene: newScene(t), gone: make(chan struct{}), answered: make(chan answer, 1)}
	f.start(placed)
	closing, out := make(chan struct{}), make(chan *message.Message)
	close(closing)
	f.shared = lostcontext.NewTracker(closing, watermill.NopLogger{})
	source, err := transactional.NewSubscription(f.config, topic, nil, f.shared)
	require.NoError(t, err)
	go func() {
		msg := record(ctx, "e1", "{}")
		source.Emit(msg, out, nil, f.gone)
		f.answered <- answerTo(msg)
	}()
	f.received = testkit.Receive(t, out)
	return f
}

// underDedup runs a handler in the event's transaction.
func (f *inFlight) underDedup(handler func() error) error {
	_, err := middleware.Dedup{DB: f.db, Logger: watermill.NopLogger{}}.Middleware(func(*message.Message) ([]*message.Message, error) {
		return nil, handler()
	})(f.received)
	return err
}

func TestAnEventWithoutAnAnswerIsNotAcknowledgedWhenItsSubscriberEnds(t *testing.T) {
	t.Parallel()
	f := newInFlight(t.Context(), t)
	close(f.gone)
	require.NotEqual(testkit.Promise(t), ack, testkit.Receive(t, f.answered))
}

func TestAHandlersAckBeforeItsCommitDoesNotCountWhenItsSubscriberEnds(t *testing.T) {
	t.Parallel()
	f := newInFlight(t.Context(), t)
	var got answer
	require.ErrorIs(t, f.underDedup(func() error {
		f.received.Ack()
		close(f.gone)
		got = testkit.Receive(t, f.answered)
		return errDeclined
	}), errDeclined)
	require.NotEqual(testkit.Promise(t), ack, got)
}

func TestAnAckDuringAShutdownCountsOnlyAfterACommit(t *testing.T) {
	t.Parallel()
	for want, result := range map[answer]error{ack: nil, nack: errDeclined} {
		ctx, shutDown := context.WithCancel(t.Context())
		f := newInFlight(ctx, t)
		require.ErrorIs(t, f.underDedup(func() error { return result }), result)
		shutDown()
		f.received.Ack()
		require.Equal(testkit.Promise(t), want, testkit.Receive(t, f.answered))
	}
}

func TestACopyRunsWithoutATransactionOnlyAfterTheMessageThatNeedsOneIsAnswered(t *testing.T) {
	t.Parallel()
	f := newInFlight(t.Context(), t)
	w := f.withoutTx(f.shared)
	w.deliver(record(t.Context(), "e1", "{}"), func(msg *message.Message) {
		defer msg.Ack()
		require.False(testkit.Promise(t), f.shared.HasNoTransaction(msg.Copy()))
		f.received.Nack()
		testkit.Receive(t, f.answered)
		require.True(t, f.shared.HasNoTransaction(msg.Copy()))
	})
	require.Len(t, w.runs, 1)
}
