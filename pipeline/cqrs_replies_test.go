package pipeline_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/requestreply"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

var bothModes = map[string]handlers.ConsumerConfig{"transactional": {}, "at least once": {NoTransaction: true}}

// backend publishes replies through the outbox, and reads them with the broker's own subscriber.
func (a *agency) backend(broker message.Subscriber, ackErrors bool) requestreply.Backend[string] {
	backend, err := requestreply.NewPubSubBackend(requestreply.PubSubBackendConfig{
		Publisher: a.p.Publisher(), AckCommandErrors: ackErrors,
		SubscriberConstructor: func(requestreply.PubSubBackendSubscribeParams) (message.Subscriber, error) { return broker, nil },
		GeneratePublishTopic: func(p requestreply.PubSubBackendPublishParams) (string, error) {
			return "reply." + string(p.OperationID), nil
		},
		GenerateSubscribeTopic: func(p requestreply.PubSubBackendSubscribeParams) (string, error) {
			return "reply." + string(p.OperationID), nil
		},
	}, requestreply.BackendPubsubJSONMarshaler[string]{})
	require.NoError(a.t, err)
	return backend
}

// ask returns a function that gives the command's next reply, as its result or its error's text.
func (a *agency) ask(backend requestreply.Backend[string], command any) (next func() string) {
	a.t.Helper()
	replies, cancel, err := requestreply.SendWithReplies(a.t.Context(), a.commands(a.p.Publisher()), backend, command)
	require.NoError(a.t, err)
	a.t.Cleanup(func() {
		cancel()
		for range replies { // the backend's goroutine waits for a reader
		}
	})
	return func() string {
		reply := testkit.Await(a.t, replies, patience, "the command gets no reply")
		if reply.Error != nil {
			return reply.Error.Error()
		}
		return reply.HandlerResult
	}
}

func (a *agency) replies() int {
	return testkit.Scan[int](a.t, a.db, "select count(*) from millrace.outbox where topic like 'reply.%'")
}

func TestARetryThatSucceedsAtOnceHidesItsErrorOnlyInTransactionalMode(t *testing.T) {
	t.Parallel()
	for name, mode := range bothModes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAgency(t)
			backend := a.backend(a.broker, false)
			var calls atomic.Int32
			a.onCommands(handlers.NewCQRS(a.p, handlers.CQRSConfig{Consumer: mode}), a.commandConfig(),
				requestreply.NewCommandHandlerWithResult("book", backend, func(ctx context.Context, c *bookSeat) (string, error) {
					if calls.Add(1) == 1 {
						return "", errors.New("not yet")
					}
					return "seat 7", a.note(ctx, c.Trip)
				}))
			a.start()
			next := a.ask(backend, bookSeat{"1"})
			want, got := []string{"seat 7"}, []string{next()}
			if mode.NoTransaction {
				want, got = append(want, "not yet"), append(got, next())
			}
			require.ElementsMatch(t, want, got)
			require.Equal(t, []string{"1"}, a.notes())
			a.awaitInbox("book done 1")
			require.Equal(t, len(want), a.replies())
		})
	}
}

func TestAFailedRoundSendsOneErrorReply(t *testing.T) {
	t.Parallel()
	a := newAgency(t)
	backend := a.backend(a.broker, false)
	config := handlers.ConsumerConfig{
		Retry: &middleware.Retry{InitialInterval: time.Millisecond},
		Park:  &middleware.Park{MinDelay: time.Hour, MaxDelay: time.Hour, For: 24 * time.Hour},
	}
	a.onCommands(handlers.NewCQRS(a.p, handlers.CQRSConfig{Consumer: config}), a.commandConfig(),
		requestreply.NewCommandHandlerWithResult("book", backend, func(context.Context, *bookSeat) (string, error) {
			return "", errors.New("sold out")
		}))
	a.start()
	require.Equal(t, "sold out", a.ask(backend, bookSeat{"1"})())
	a.awaitInbox("book parked 1")
	require.Equal(t, 1, a.replies())
}

func TestASuccessAfterAnErrorReplyInOneTransactionCommits(t *testing.T) {
	t.Parallel()
	a := newAgency(t)
	backend, config := a.backend(a.broker, false), a.commandConfig()
	config.OnHandle = func(params cqrs.CommandProcessorOnHandleParams) error {
		require.Error(t, params.Handler.Handle(params.Message.Context(), &bookSeat{}))
		return params.Handler.Handle(params.Message.Context(), params.Command)
	}
	a.onCommands(handlers.NewCQRS(a.p, handlers.CQRSConfig{}), config,
		requestreply.NewCommandHandlerWithResult("book", backend, func(ctx context.Context, c *bookSeat) (string, error) {
			if c.Trip == "" {
				return "", errors.New("no trip")
			}
			return "seat 7", a.note(ctx, c.Trip)
		}))
	a.start()
	require.Equal(t, "seat 7", a.ask(backend, bookSeat{"1"})())
	require.Equal(testkit.Promise(t), []string{"1"}, a.notes())
}

func TestAnErrorReplyIsSentWithoutTheWritesOfItsHandler(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		backendAcks, processorAcks bool
		batch                      int
		inbox                      string
	}{
		"a permanent error":           {inbox: "book dead 2, book done 1"},
		"AckCommandErrors":            {backendAcks: true, inbox: "book done 3"},
		"AckCommandErrors in a batch": {backendAcks: true, batch: 4, inbox: "book done 3"},
		"AckCommandHandlingErrors":    {processorAcks: true, inbox: "book done 3"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAgency(t)
			backend, events, config := a.backend(a.broker, c.backendAcks), a.events(a.p.Publisher()), a.commandConfig()
			config.AckCommandHandlingErrors = c.processorAcks
			a.onCommands(handlers.NewCQRS(a.p, handlers.CQRSConfig{Consumer: handlers.ConsumerConfig{Batch: c.batch}}), config,
				requestreply.NewCommandHandlerWithResult("book", backend, func(ctx context.Context, c *bookSeat) (string, error) {
					tx, _ := event.TxFromContext(ctx)
					err := errors.Join(a.note(ctx, c.Trip), events.Publish(ctx, seatBooked(*c)),
						event.QueueInsert(ctx, "insert into seat (note) values ($1)", "queued "+c.Trip))
					switch c.Trip {
					case "refused":
						err = errors.New("sold out")
					case "aborted":
						_, err = tx.ExecContext(ctx, "select 1 / 0")
					}
					return "seat 7", event.Permanent(err)
				}))
			a.start()
			require.Contains(t, a.ask(backend, bookSeat{"refused"})(), "sold out")
			require.Contains(t, a.ask(backend, bookSeat{"aborted"})(), "division by zero")
			require.Equal(t, "seat 7", a.ask(backend, bookSeat{"good"})())
			a.awaitInbox(c.inbox)
			require.Equal(testkit.Promise(t), []string{"good", "queued good"}, a.notes())
			require.Equal(t, 1, a.written("events"))
			require.Equal(t, 3, a.replies())
			if c.backendAcks {
				require.Len(t, a.log.Lines("has published are rolled back"), 2)
			}
		})
	}
}

func TestACallerHearsNothingOfAnAttemptThatTheDatabaseHasRefused(t *testing.T) {
	t.Parallel()
	for name, refusal := range map[string]struct {
		statement string
		ackErrors bool
	}{
		"a serialization failure":           {"do $$ begin raise serialization_failure; end $$", false},
		"a failing commit":                  {"insert into late values (1), (1)", false},
		"a deadlock under AckCommandErrors": {"do $$ begin raise deadlock_detected; end $$", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAgency(t)
			testkit.Exec(t, a.db, "create table late (n int unique deferrable initially deferred)")
			backend := a.backend(a.broker, refusal.ackErrors)
			var calls atomic.Int32
			a.onCommands(handlers.NewCQRS(a.p, handlers.CQRSConfig{}), a.commandConfig(),
				requestreply.NewCommandHandlerWithResult("book", backend, func(ctx context.Context, c *bookSeat) (string, error) {
					if tx, _ := event.TxFromContext(ctx); calls.Add(1) == 1 {
						_, err := tx.ExecContext(ctx, refusal.statement)
						return "too early", err
					}
					return "seat 7", a.note(ctx, c.Trip)
				}))
			a.start()
			require.Equal(t, "seat 7", a.ask(backend, bookSeat{"1"})())
			require.Equal(t, []string{"1"}, a.notes(), "the caller can read what the reply confirms")
			require.Equal(t, 1, a.replies())
		})
	}
}

func TestAListenerBringsTheRepliesOnPostgreSQLAlone(t *testing.T) {
	t.Parallel()
	a := newAgencyOn(t, pipeline.Postgres)
	backend, err := requestreply.NewPubSubBackend(requestreply.PubSubBackendConfig{
		Publisher:              a.p.Publisher(),
		SubscriberConstructor:  func(requestreply.PubSubBackendSubscribeParams) (message.Subscriber, error) { return a.broker, nil },
		GeneratePublishTopic:   func(requestreply.PubSubBackendPublishParams) (string, error) { return "replies", nil },
		GenerateSubscribeTopic: func(requestreply.PubSubBackendSubscribeParams) (string, error) { return "replies", nil },
	}, requestreply.BackendPubsubJSONMarshaler[string]{})
	require.NoError(t, err)
	require.NoError(t, a.p.Listen(handlers.Listener{Topic: "replies", Handler: func(msg *message.Message) error { return a.broker.Publish("replies", msg) }}))
	a.onCommands(handlers.NewCQRS(a.p, handlers.CQRSConfig{}), a.commandConfig(),
		requestreply.NewCommandHandlerWithResult("book", backend, func(context.Context, *bookSeat) (string, error) { return "seat 7", nil }))
	a.start()
	require.Equal(t, "seat 7", a.ask(backend, bookSeat{"1"})())
}

func TestAHandlerThatPassesOnAnErrorReplyKeepsItsWrites(t *testing.T) {
	t.Parallel()
	a := newAgency(t)
	audit, err := a.p.Subscriber("audit")
	require.NoError(t, err)
	a.router.AddConsumerHandler("audit", "replies", audit, func(msg *message.Message) error {
		return errors.Join(a.note(msg.Context(), "seen"), a.p.Publisher().Publish("archive", msg.CopyWithContext()))
	})
	a.start()
	reply := plain(t.Context(), "{}", requestreply.OperationIDMetadataKey, "7", requestreply.HasErrorMetadataKey, "1")
	require.NoError(t, a.p.Publisher().Publish("replies", reply))
	a.awaitInbox("audit done 1")
	require.Equal(testkit.Promise(t), []string{"seen"}, a.notes())
	require.Equal(t, 1, a.written("archive"))
}

func TestAHandlerThatWaitsForAReplyInItsTransactionLearnsTheRemedy(t *testing.T) {
	t.Parallel()
	a := newAgency(t)
	replyBroker := gochannel.NewGoChannel(gochannel.Config{}, nil) // the other one takes no subscription while its handler runs
	backend, commands := a.backend(replyBroker, false), a.commands(a.p.Publisher())
	a.onEvents(handlers.NewCQRS(a.p, handlers.CQRSConfig{}), a.eventConfig(), cqrs.NewEventHandler("ask", func(ctx context.Context, _ *seatFreed) error {
		replies, cancel, err := requestreply.SendWithReplies(ctx, commands, backend, bookSeat{"1"})
		if err != nil {
			return err
		}
		defer time.AfterFunc(time.Millisecond, cancel).Stop() // the handler's patience
		return event.Permanent((<-replies).Error)
	}))
	a.start()
	a.publish(seatFreed{"1"})
	a.awaitInbox("ask dead 1")
	require.Contains(t, testkit.Scan[string](t, a.db, "select last_error from millrace.inbox"), "give its consumer NoTransaction")
}
