package pipeline_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

var _ handlers.Subscribers = (*router.Router)(nil)

// kindMarshaler keeps the name under a key of its own, and has a misleading value under Watermill's.
type kindMarshaler struct{ cqrs.JSONMarshaler }

func (m kindMarshaler) Marshal(v any) (*message.Message, error) {
	msg, err := m.JSONMarshaler.Marshal(v)
	if err == nil {
		msg.Metadata["kind"], msg.Metadata["name"] = m.Name(v), "Ann"
	}
	return msg, err
}

func (kindMarshaler) NameFromMessage(msg *message.Message) string { return msg.Metadata["kind"] }

func TestEachCQRSHandlerGetsAConsumerThatSkipsOtherTypes(t *testing.T) {
	t.Parallel()
	for name, marshaler := range map[string]cqrs.CommandEventMarshaler{
		"stock": cqrs.JSONMarshaler{}, "GenerateName": cqrs.JSONMarshaler{GenerateName: cqrs.StructName}, "NameFromMessage": kindMarshaler{},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAgency(t)
			a.marshaler = marshaler
			c := handlers.NewCQRS(a.p, handlers.CQRSConfig{
				Prefix: "svc.", Name: strings.ToLower, Handlers: map[string]handlers.ConsumerConfig{"Mail": {NoTransaction: true}},
			})
			a.onCommands(c, a.commandConfig(), cqrs.NewCommandHandler("Book", noting[bookSeat](a, "book")))
			a.onEvents(c, a.eventConfig(), cqrs.NewEventHandler("Mail", func(ctx context.Context, e *seatBooked) error {
				_, inTx := event.TxFromContext(ctx)
				assert.False(t, inTx)
				return a.note(ctx, "mail "+e.Trip)
			}))
			a.onGroup(c, a.groupConfig(), "Plan", cqrs.NewGroupEventHandler(noting[seatBooked](a, "plan")),
				cqrs.NewGroupEventHandler(noting[seatFreed](a, "free")), cqrs.NewGroupEventHandler(noting[seatBooked](a, "count")))
			a.start()

			a.send(cancelSeat{"1"}, bookSeat{"2"})
			a.publish(seatMoved{"3"}, seatBooked{"4"}, seatFreed{"5"})
			a.awaitInbox("svc.book done 1, svc.book skipped 1, svc.mail done 1, svc.mail skipped 2, svc.plan done 2, svc.plan skipped 1")
			require.Equal(t, []string{"book{2}", "count{4}", "free{5}", "mail 4", "plan{4}"}, a.notes())
		})
	}
}

func TestAnUnknownEventFailsWithoutAckOnUnknownEvent(t *testing.T) {
	t.Parallel()
	a := newAgency(t)
	c, events, groups := handlers.NewCQRS(a.p, handlers.CQRSConfig{}), a.eventConfig(), a.groupConfig()
	events.AckOnUnknownEvent, groups.AckOnUnknownEvent = false, false
	a.onEvents(c, events, cqrs.NewEventHandler("mail", noting[seatBooked](a, "mail")))
	a.onGroup(c, groups, "plan", cqrs.NewGroupEventHandler(noting[seatBooked](a, "plan")))
	a.start()
	a.publish(seatBooked{"1"}, seatMoved{"2"})
	a.awaitInbox("mail done 1, mail parked 1, plan done 1, plan parked 1")
}

func TestServeRefusesSettingsForAnUnknownCQRSHandler(t *testing.T) {
	t.Parallel()
	for name, refusal := range map[string]string{"mail": "", "Mail": `settings for ["Mail"], but the handlers and groups are ["book" "mail"]`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAgency(t)
			c := handlers.NewCQRS(a.p, handlers.CQRSConfig{Handlers: map[string]handlers.ConsumerConfig{name: {NoTransaction: true}}})
			a.onCommands(c, a.commandConfig(), cqrs.NewCommandHandler("book", noting[bookSeat](a, "")))
			err := a.p.Serve(t.Context(), func(ctx context.Context) error {
				testkit.Await(t, a.p.Running(), patience, "the pipeline does not start")
				a.onEvents(c, a.eventConfig(), cqrs.NewEventHandler("mail", noting[seatBooked](a, "")))
				ctx, stop := context.WithCancel(ctx)
				defer stop()
				go func() {
					defer stop()
					select {
					case <-a.router.Running():
					case <-ctx.Done():
					}
				}()
				return a.router.Run(ctx)
			})
			if refusal == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, refusal)
			}
		})
	}
}

func TestCQRSHandlersShareAConsumerOnlyOnDifferentTopics(t *testing.T) {
	t.Parallel()
	a := newAgency(t)
	c := handlers.NewCQRS(a.p, handlers.CQRSConfig{Name: func(string) string { return "svc" }})
	a.onCommands(c, a.commandConfig(), cqrs.NewCommandHandler("book", noting[bookSeat](a, "book")))
	a.onEvents(c, a.eventConfig(), cqrs.NewEventHandler("mail", noting[seatBooked](a, "mail")))
	a.start()
	a.send(bookSeat{"1"})
	a.publish(seatBooked{"2"})
	a.awaitInbox("svc done 2")

	a.router = message.NewDefaultRouter(a.log)
	a.onEvents(c, a.eventConfig(), cqrs.NewEventHandler("free", noting[seatFreed](a, "free")))
	require.ErrorContains(t, a.router.Run(t.Context()), "has a handler for events already")
}

func TestMistakesInTheSetUpOfCQRSAreRefused(t *testing.T) {
	t.Parallel()
	a := newAgency(t)
	for refusal, config := range map[string]handlers.CQRSConfig{
		"choose its consumer's name with CQRSConfig.Name": {Prefix: "svc\n"},
		"remove Types":            {Consumer: handlers.ConsumerConfig{Types: []string{"x"}}},
		"RateLimit needs Consume": {Handlers: map[string]handlers.ConsumerConfig{"book": {RateLimit: handlers.RateLimit{Events: 1}}}},
	} {
		processor, err := handlers.NewCQRS(a.p, config).NewCommandProcessor(a.router, a.commandConfig())
		require.NoError(t, err)
		err = processor.AddHandlers(cqrs.NewCommandHandler("book", noting[bookSeat](a, "")))
		require.ErrorContains(t, err, `cqrs handler "book"`)
		require.ErrorContains(t, err, refusal)
	}
	config := a.eventConfig()
	_, err := handlers.NewCQRS(nil, handlers.CQRSConfig{}).NewEventProcessor(a.router, config)
	require.ErrorContains(t, err, "pass your pipeline")
	_, err = handlers.NewCQRS(a.p, handlers.CQRSConfig{}).NewEventProcessor(nil, config)
	require.ErrorContains(t, err, "router is nil")
	config.SubscriberConstructor = func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) { return a.broker, nil }
	_, err = handlers.NewCQRS(a.p, handlers.CQRSConfig{}).NewEventProcessor(a.router, config)
	require.ErrorContains(t, err, "remove the processor's SubscriberConstructor")
}

func TestAckCommandHandlingErrorsCommitsNothingOfAFailedCommand(t *testing.T) {
	t.Parallel()
	for name, onHandle := range map[string]cqrs.CommandProcessorOnHandleFn{
		"without OnHandle": nil,
		"with OnHandle": func(p cqrs.CommandProcessorOnHandleParams) error {
			return p.Handler.Handle(p.Message.Context(), p.Command)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAgency(t)
			config, events := a.commandConfig(), a.events(a.p.Publisher())
			config.AckCommandHandlingErrors, config.OnHandle = true, onHandle
			var calls, conflicts atomic.Int32
			a.onCommands(handlers.NewCQRS(a.p, handlers.CQRSConfig{Handlers: map[string]handlers.ConsumerConfig{"cancel": {NoTransaction: true}}}), config,
				cqrs.NewCommandHandler("cancel", func(context.Context, *cancelSeat) error { return errors.New("too late") }),
				cqrs.NewCommandHandler("book", func(ctx context.Context, c *bookSeat) error {
					calls.Add(1)
					tx, _ := event.TxFromContext(ctx)
					err := errors.Join(a.note(ctx, c.Trip), events.Publish(ctx, seatBooked(*c)))
					switch {
					case c.Trip == "refused":
						err = errors.New("sold out")
					case c.Trip == "aborted":
						_, err = tx.ExecContext(ctx, "select 1 / 0")
					case c.Trip == "raced" && conflicts.Add(1) == 1:
						_, err = tx.ExecContext(ctx, "do $$ begin raise serialization_failure; end $$")
					}
					return err
				}))
			a.start()
			a.send(bookSeat{"refused"}, bookSeat{"aborted"}, bookSeat{"raced"}, bookSeat{"good"}, cancelSeat{"late"})
			a.awaitInbox("book done 4, book skipped 1, cancel done 1, cancel skipped 4")
			require.Equal(testkit.Promise(t), []string{"good", "raced"}, a.notes())
			require.Equal(t, 2, a.written("events"))
			require.EqualValues(t, 5, calls.Load())
		})
	}
}
