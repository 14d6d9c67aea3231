package delivery_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	stock "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/base/stopsignal"
	"github.com/millrace-go/millrace/internal/delivery/atleastonce"
	"github.com/millrace-go/millrace/internal/delivery/publishing"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestWithoutATransactionAnAckAfterAForcedCancellationDoesNotCount(t *testing.T) {
	t.Parallel()
	w := newWithoutTx(t)
	ctx, forceCancel := context.WithCancel(t.Context())
	require.Equal(testkit.Promise(t), nack, w.deliver(record(ctx, "e1", "{}"), func(sent *message.Message) {
		forceCancel()
		sent.Ack()
	}))
	require.Empty(testkit.Promise(t), w.rows())

	require.Equal(t, ack, w.deliver(record(t.Context(), "e1", "{}"), acking))
	require.Len(testkit.Promise(t), w.runs, 2)
}

func TestWithoutATransactionASuccessDuringAStopCounts(t *testing.T) {
	t.Parallel()
	w, stopping := newWithoutTx(t), make(chan struct{})
	require.Equal(t, ack, w.deliver(record(stopsignal.With(t.Context(), stopping), "e1", "{}"), func(sent *message.Message) {
		close(stopping)
		sent.Ack()
	}))
}

// Some brokers' subscribers end the context when their wait for an ack is over. A slow handler must not run without end there.
func TestWithoutATransactionAnEventThatIsAlwaysAckedTooLateIsGivenUp(t *testing.T) {
	t.Parallel()
	w := newWithoutTx(t)
	for range 6 {
		ctx, giveUp := context.WithCancel(t.Context())
		w.deliver(record(ctx, "e1", "{}"), func(sent *message.Message) {
			giveUp()
			sent.Ack()
		})
		giveUp()
	}
	require.Equal(testkit.Promise(t), "e1 dead", w.rows())
	require.Len(t, w.runs, 4)
}

func TestOnlyAnAnnouncedStopMayCancelAnEventAgainAndAgain(t *testing.T) {
	t.Parallel()
	for isAnnounced, want := range map[bool]string{true: "", false: "e1 dead"} {
		s, stopping := newScene(t), make(chan struct{})
		var forceCancel func()
		s.wrap = func(message.HandlerFunc) message.HandlerFunc {
			return func(*message.Message) ([]*message.Message, error) { forceCancel(); return nil, nil }
		}
		consumer := s.start(placed)
		for range 4 {
			require.Empty(testkit.Promise(t), s.rows())
			ctx, cancel := context.WithCancel(stopsignal.With(t.Context(), stopping))
			forceCancel = func() {
				if cancel(); isAnnounced {
					close(stopping)
					stopping = make(chan struct{})
				}
			}
			answerOf(consumer, record(ctx, "e1", "{}"))
			cancel()
		}
		require.Equal(testkit.Promise(t), want, s.rows())
	}
}

func TestASuccessThatAnotherLibrarysCancellationRollsBackIsLogged(t *testing.T) {
	t.Parallel()
	s, log := newScene(t), &testkit.Log{}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	dedup := middleware.Dedup{DB: s.db, Consumer: consumerName, Logger: log}.Middleware
	deadLetter := middleware.DeadLetter{DB: s.db, Consumer: consumerName, Logger: log}.Middleware
	_, _ = deadLetter(dedup(func(*message.Message) ([]*message.Message, error) { cancel(); return nil, nil }))(record(ctx, "e1", "{}"))
	require.Empty(testkit.Promise(t), s.rows())
	require.Len(t, log.Lines("must deliver the event again"), 1)
}

func TestNoSuccessCountsAfterTheDeadlineOfATimeoutMiddleware(t *testing.T) {
	t.Parallel()
	for name, timeout := range map[string]func(time.Duration) message.HandlerMiddleware{
		"Watermill's": func(d time.Duration) message.HandlerMiddleware { return stock.Timeout(d) },
		"ours":        middleware.Timeout,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			dedup := middleware.Dedup{DB: s.db, Consumer: consumerName, Logger: watermill.NopLogger{}}.Middleware
			careless := func(msg *message.Message) ([]*message.Message, error) { <-msg.Context().Done(); return nil, nil }
			healthy := func(*message.Message) ([]*message.Message, error) { return nil, nil }
			short, long := timeout(300*time.Millisecond), timeout(time.Hour)
			for id, h := range map[string]message.HandlerFunc{
				"late inside": dedup(short(careless)), "late outside": short(dedup(careless)), "inside": dedup(long(healthy)), "outside": long(dedup(healthy)),
			} {
				_, err := h(record(t.Context(), id, "{}"))
				require.Equal(t, id != "inside" && id != "outside", err != nil, "%s: %v", id, err)
			}
			require.Equal(testkit.Promise(t), "inside done, outside done", s.rows())
		})
	}
}

func TestAnAckByHandAfterTheCancellationDoesNotCommit(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	dedup := middleware.Dedup{DB: s.db, Consumer: consumerName, Logger: watermill.NopLogger{}}
	_, err := dedup.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		defer msg.Ack()
		stop()
		<-msg.Context().Done()
		return nil, nil
	})(record(ctx, "e1", "{}"))
	require.Error(t, err)
	require.Empty(testkit.Promise(t), s.rows())
}

// poisonCopy marks a message as Watermill's PoisonQueue does, and reports whether the pipeline's Publisher would write it.
func poisonCopy(msg *message.Message) (written bool) {
	msg.Metadata[stock.PoisonedTopicKey], msg.Metadata[stock.ReasonForPoisonedKey] = topic, "failed"
	return !publishing.NotePoisoned(msg)
}

func TestAChainOfYourOwnLeavesNoPoisonCopyAfterAForcedCancellation(t *testing.T) {
	t.Parallel()
	ctx, forceCancel := context.WithCancel(t.Context())
	f := newInFlight(ctx, t)
	require.True(testkit.Promise(t), poisonCopy(f.received))
	forceCancel()
	require.False(testkit.Promise(t), poisonCopy(f.received))
	f.received.Ack()
	require.Equal(testkit.Promise(t), nack, testkit.Receive(t, f.answered))
}

func TestASuccessAfterAForcedCancellationIsRolledBack(t *testing.T) {
	t.Parallel()
	ctx, forceCancel := context.WithCancel(t.Context())
	f := newInFlight(ctx, t)
	require.ErrorIs(t, f.underDedup(func() error { forceCancel(); return nil }), context.Canceled)
	f.received.Ack()
	require.Equal(testkit.Promise(t), nack, testkit.Receive(t, f.answered))
	require.Empty(testkit.Promise(t), f.rows())
}

func TestAnAckByHandCommitsAlthoughAForcedCancellationFollows(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	partition, forceCancel := context.WithCancel(t.Context())
	ctx, end := context.WithCancel(partition)
	defer end()
	dedup := middleware.Dedup{DB: s.db, Consumer: consumerName, Logger: watermill.NopLogger{}}
	_, err := dedup.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		msg.Ack()
		end() // as every subscriber does after an ack
		forceCancel()
		<-msg.Context().Done()
		return nil, nil
	})(record(ctx, "e1", "{}"))
	require.NoError(t, err)
	require.Equal(testkit.Promise(t), "e1 done", s.rows())
}

func TestWithoutATransactionAnEventEitherHasAPoisonCopyOrComesAgain(t *testing.T) {
	t.Parallel()
	for stopsFirst, want := range map[bool]answer{true: nack, false: ack} {
		w, stopping := newWithoutTx(t), make(chan struct{})
		var written bool
		got := w.deliver(record(stopsignal.With(t.Context(), stopping), "e1", "{}"), func(sent *message.Message) {
			onRouter(t, sent, func(msg *message.Message) {
				if stopsFirst {
					close(stopping)
				}
				if written = poisonCopy(msg); !stopsFirst {
					close(stopping)
				}
			})
		})
		require.Equal(testkit.Promise(t), want, got)
		require.Equal(testkit.Promise(t), !stopsFirst, written)
	}
}

func TestWithoutATransactionAnAckAfterTheDeadlineOfATimeoutMiddlewareIsNotRepeated(t *testing.T) {
	t.Parallel()
	for limit, want := range map[time.Duration]string{time.Nanosecond: "e1 dead", time.Hour: "e1 done"} {
		w := newWithoutTx(t)
		require.Equal(t, ack, w.deliver(record(t.Context(), "e1", "{}"), func(sent *message.Message) {
			onRouter(t, sent, func(msg *message.Message) {
				_, _ = atleastonce.ErrorNoteOf(msg).Around(stock.Timeout(limit)(func(msg *message.Message) ([]*message.Message, error) {
					if limit < time.Hour {
						<-msg.Context().Done()
					}
					return nil, nil
				}), msg)
			})
		}))
		require.Len(testkit.Promise(t), w.runs, 1)
		require.Equal(testkit.Promise(t), want, w.rows())
	}
}

// onRouter lets Watermill's router give a message to handle and ack it. The router adds the topic to the message's context.
func onRouter(t *testing.T, msg *message.Message, handle func(*message.Message)) {
	router := message.NewDefaultRouter(watermill.NopLogger{})
	source := make(oneMessage, 1)
	source <- msg
	router.AddConsumerHandler("handler", topic, source, func(msg *message.Message) error { handle(msg); return nil })
	go func() { <-msg.Acked(); close(source) }() // a router ends with its last handler
	require.NoError(t, router.Run(t.Context()))
}

type oneMessage chan *message.Message

func (s oneMessage) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	return s, nil
}
func (oneMessage) Close() error { return nil }
