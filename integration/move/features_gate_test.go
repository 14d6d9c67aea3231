//go:build gate

package move_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/components/fanin"
	"github.com/ThreeDotsLabs/watermill/components/metrics"
	"github.com/ThreeDotsLabs/watermill/components/requeuer"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/sony/gobreaker"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
)

// system is a router with Dedup that uses one feature of Watermill. Its handler's first attempt fails after it has written.
type system struct {
	*testing.T
	db        *sql.DB
	router    *message.Router
	broker    *gochannel.GoChannel
	events    *outbox.ContextPublisher
	returned  message.Publisher // Dedup.Outbox
	applied   chan struct{}
	marshaler cqrs.CommandEventMarshaler
	entry     message.Publisher // with source, where the message is published
	source    string
	started   func()
	panics    bool
	calls     atomic.Int32
}

func (s *system) work(ctx context.Context) error {
	tx, _ := event.TxFromContext(ctx)
	if _, err := tx.ExecContext(ctx, "insert into effect values ($1)", s.Name()); err != nil || s.calls.Add(1) > 1 {
		return err
	}
	if s.panics {
		panic("the first attempt fails")
	}
	return errors.New("the first attempt fails")
}

func (s *system) typed(ctx context.Context, _ *emptypb.Empty) error { return s.work(ctx) }

// handle adds a plain handler.
func (s *system) handle(before ...message.HandlerMiddleware) {
	s.router.AddMiddleware(before...)
	s.router.AddConsumerHandler("plain", "in", s.broker, func(msg *message.Message) error { return s.work(msg.Context()) })
}

// returning adds a handler that returns a message, and checks a condition on its outbox row.
func (s *system) returning(change func(*message.Message), condition string) {
	topic := watermill.NewShortUUID()
	s.router.AddHandler("returning", "in", s.broker, topic, s.events, func(msg *message.Message) ([]*message.Message, error) {
		next := message.NewMessage(topic, nil)
		change(next)
		return []*message.Message{next}, s.work(msg.Context())
	})
	s.expect(topic, condition)
}

func (s *system) expect(topic, condition string) {
	s.Cleanup(func() {
		var ok sql.NullBool
		assert.NoError(s, s.db.QueryRow("select count(*) = 1 and bool_and("+condition+") from millrace.outbox where topic = $1", topic).Scan(&ok))
		assert.True(s, ok.Bool, condition)
	})
}

func (s *system) run(run func(context.Context) error, running <-chan struct{}) {
	ended := make(chan error, 1)
	go func() { ended <- run(s.Context()) }()
	s.Cleanup(func() { assert.NoError(s, <-ended) })
	s.await(running)
}

func (s *system) await(closed <-chan struct{}) {
	select {
	case <-closed:
	case <-time.After(time.Minute):
		s.Fatal("the channel is still open")
	}
}

func (s *system) eventProcessor() {
	p, err := cqrs.NewEventProcessorWithConfig(s.router, cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return "in", nil },
		SubscriberConstructor:  func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) { return s.broker, nil },
		Marshaler:              s.marshaler,
	})
	require.NoError(s, err)
	require.NoError(s, p.AddHandlers(cqrs.NewEventHandler("typed", s.typed)))
}

const inAnHour = "deliver_at between now() + interval '50 min' and now() + interval '70 min'"

// features are those that the guide lists as working.
var features = map[string]func(s *system){
	"Retry":     func(s *system) { s.handle(wmiddleware.Retry{MaxRetries: 1}.Middleware) },
	"Recoverer": func(s *system) { s.panics = true; s.handle(wmiddleware.Recoverer) },
	"Throttle":  func(s *system) { s.handle(wmiddleware.NewThrottle(1000, time.Second).Middleware) },
	"Timeout": func(s *system) {
		s.handle(wmiddleware.Timeout(time.Minute), wmiddleware.Retry{MaxRetries: 1}.Middleware)
	},
	"CircuitBreaker": func(s *system) { s.handle(wmiddleware.NewCircuitBreaker(gobreaker.Settings{}).Middleware) },
	"RandomFail and RandomPanic": func(s *system) {
		s.handle(wmiddleware.Recoverer, wmiddleware.RandomFail(0.3), wmiddleware.RandomPanic(0.3))
	},
	"CorrelationID": func(s *system) {
		s.router.AddMiddleware(wmiddleware.CorrelationID)
		s.returning(func(*message.Message) {}, "metadata ->> 'correlation_id' = 'request-7'")
	},
	"delay of a returned message": func(s *system) {
		s.returning(func(msg *message.Message) { msg.SetContext(delay.WithContext(msg.Context(), delay.For(time.Hour))) }, inAnHour)
	},
	"delay.Message": func(s *system) {
		s.returning(func(msg *message.Message) { delay.Message(msg, delay.Until(time.Now().Add(time.Hour))) }, inAnHour)
	},
	"delay of a command": func(s *system) {
		bus, err := cqrs.NewCommandBusWithConfig(s.events, cqrs.CommandBusConfig{
			GeneratePublishTopic: func(cqrs.CommandBusGeneratePublishTopicParams) (string, error) { return "mail", nil }, Marshaler: s.marshaler,
		})
		require.NoError(s, err)
		s.router.AddConsumerHandler("sender", "in", s.broker, func(msg *message.Message) error {
			return errors.Join(bus.Send(delay.WithContext(msg.Context(), delay.For(time.Hour)), &emptypb.Empty{}), s.work(msg.Context()))
		})
		s.expect("mail", inAnHour)
	},
	"delay.NewPublisher and EventBus": func(s *system) {
		delayed, err := delay.NewPublisher(s.events, delay.PublisherConfig{
			DefaultDelayGenerator: func(delay.DefaultDelayGeneratorParams) (delay.Delay, error) { return delay.For(time.Hour), nil },
		})
		require.NoError(s, err)
		bus, err := cqrs.NewEventBusWithConfig(delayed, cqrs.EventBusConfig{
			GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return "news", nil }, Marshaler: s.marshaler,
		})
		require.NoError(s, err)
		s.router.AddConsumerHandler("sender", "in", s.broker, func(msg *message.Message) error {
			return errors.Join(bus.Publish(msg.Context(), &emptypb.Empty{}), s.work(msg.Context()))
		})
		s.expect("news", inAnHour)
	},
	"PoisonQueue, DelayOnError and Requeuer": func(s *system) {
		side := gochannel.NewGoChannel(gochannel.Config{}, nil)
		poison, err := wmiddleware.PoisonQueue(side, "poison")
		require.NoError(s, err)
		router := message.NewDefaultRouter(nil)
		r, err := requeuer.NewRequeuer(requeuer.Config{
			Subscriber: side, SubscribeTopic: "poison", Publisher: s.broker, Router: router,
			GeneratePublishTopic: func(requeuer.GeneratePublishTopicParams) (string, error) { return "in", nil },
		}, nil)
		require.NoError(s, err)
		s.run(r.Run, router.Running())
		s.handle(poison, (&wmiddleware.DelayOnError{InitialInterval: time.Second}).Middleware)
	},
	"FanIn": func(s *system) {
		upstream := gochannel.NewGoChannel(gochannel.Config{}, nil)
		f, err := fanin.NewFanIn(upstream, s.broker, fanin.Config{SourceTopics: []string{"a"}, TargetTopic: "in"}, nil)
		require.NoError(s, err)
		s.run(f.Run, f.Running())
		s.handle()
		s.entry, s.source = upstream, "a"
	},
	"metrics": func(s *system) {
		registry := prometheus.NewRegistry()
		metrics.NewPrometheusMetricsBuilder(registry, "", "").AddPrometheusRouterMetrics(s.router)
		s.handle()
		s.Cleanup(func() {
			families, err := registry.Gather()
			assert.NoError(s, err)
			assert.NotEmpty(s, families)
		})
	},
	"decorators and the handler's name": func(s *system) {
		mark := func(key string) func(*message.Message) {
			return func(msg *message.Message) { msg.Metadata.Set(key, "yes") }
		}
		s.router.AddSubscriberDecorators(message.MessageTransformSubscriberDecorator(mark("read")))
		s.router.AddPublisherDecorators(message.MessageTransformPublisherDecorator(mark("of_router")))
		var err error
		s.returned, err = message.MessageTransformPublisherDecorator(mark("of_dedup"))(s.events)
		require.NoError(s, err)
		s.router.AddHandler("named", "in", s.broker, "decorated", s.events, func(msg *message.Message) ([]*message.Message, error) {
			next := message.NewMessage("decorated", []byte(message.HandlerNameFromCtx(msg.Context())+" "+msg.Metadata.Get("read")))
			return []*message.Message{next}, s.work(msg.Context())
		})
		s.expect("decorated", "payload = 'named yes' and metadata ? 'of_dedup' and not metadata ? 'of_router'")
	},
	"hooks and AckOnUnknownEvent": func(s *system) {
		bus, err := cqrs.NewEventBusWithConfig(s.events, cqrs.EventBusConfig{
			GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return "hooked", nil }, Marshaler: s.marshaler,
			OnPublish: func(p cqrs.OnEventSendParams) error { p.Message.Metadata.Set("hooked", "yes"); return nil },
		})
		require.NoError(s, err)
		p, err := cqrs.NewEventProcessorWithConfig(s.router, cqrs.EventProcessorConfig{
			GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return "in", nil },
			SubscriberConstructor:  func(cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) { return s.broker, nil },
			Marshaler:              s.marshaler, AckOnUnknownEvent: true,
			OnHandle: func(p cqrs.EventProcessorOnHandleParams) error {
				return errors.Join(bus.Publish(p.Message.Context(), p.Event), p.Handler.Handle(p.Message.Context(), p.Event))
			},
		})
		require.NoError(s, err)
		require.NoError(s, p.AddHandlers(cqrs.NewEventHandler("hooked", s.typed)))
		s.started = func() {
			require.NoError(s, s.broker.Publish("in", message.NewMessage("unknown", nil)))
			testkit.Receive(s.T, s.applied)
		}
		s.expect("hooked", "metadata ? 'hooked'")
	},
	"EventProcessor": (*system).eventProcessor,
	"protobuf and a marshaler's decorator": func(s *system) {
		s.marshaler = cqrs.CommandEventMarshalerDecorator{
			CommandEventMarshaler: cqrs.ProtoMarshaler{},
			DecorateFunc:          func(_ any, msg *message.Message) error { msg.Metadata.Set(event.PartitionKeyKey, "7"); return nil },
		}
		s.eventProcessor()
	},
	"EventGroupProcessor": func(s *system) {
		p, err := cqrs.NewEventGroupProcessorWithConfig(s.router, cqrs.EventGroupProcessorConfig{
			GenerateSubscribeTopic: func(cqrs.EventGroupProcessorGenerateSubscribeTopicParams) (string, error) { return "in", nil },
			SubscriberConstructor: func(cqrs.EventGroupProcessorSubscriberConstructorParams) (message.Subscriber, error) {
				return s.broker, nil
			},
			Marshaler: s.marshaler,
		})
		require.NoError(s, err)
		require.NoError(s, p.AddHandlersGroup("group", cqrs.NewGroupEventHandler(s.typed)))
	},
	"CommandProcessor": func(s *system) {
		p, err := cqrs.NewCommandProcessorWithConfig(s.router, cqrs.CommandProcessorConfig{
			GenerateSubscribeTopic: func(cqrs.CommandProcessorGenerateSubscribeTopicParams) (string, error) { return "in", nil },
			SubscriberConstructor: func(cqrs.CommandProcessorSubscriberConstructorParams) (message.Subscriber, error) {
				return s.broker, nil
			},
			Marshaler: s.marshaler,
		})
		require.NoError(s, err)
		require.NoError(s, p.AddHandlers(cqrs.NewCommandHandler("typed", s.typed)))
	},
	"handlers that start and stop later": func(s *system) {
		first := s.router.AddConsumerHandler("first", "other", s.broker, func(*message.Message) error { return nil })
		s.started = func() {
			s.handle()
			require.NoError(s, s.router.RunHandlers(s.Context()))
			s.await(first.Started())
			first.Stop()
			s.await(first.Stopped())
		}
	},
}

func TestAMessageThatFailsAndComesTwiceTakesEffectOnceWithEachFeatureOfWatermill(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "create table effect (feature text)")
	events, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	for name, use := range features {
		t.Run(name, func(t *testing.T) {
			broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
			s := &system{
				T: t, db: db, router: message.NewDefaultRouter(nil), broker: broker, entry: broker, events: events,
				marshaler: cqrs.JSONMarshaler{}, source: "in", started: func() {}, returned: events, applied: make(chan struct{}, 2),
			}
			s.router.AddMiddleware(middleware.IDFromUUID)
			use(s)
			applied, duplicate := s.applied, make(chan struct{}, 2)
			s.router.AddMiddleware(middleware.Dedup{
				DB: db, Outbox: s.returned,
				OnApplied: func(*message.Message) { applied <- struct{}{} }, OnDuplicate: func(*message.Message) { duplicate <- struct{}{} },
			}.Middleware)
			s.run(s.router.Run, s.router.Running())
			s.started()
			msg, err := s.marshaler.Marshal(&emptypb.Empty{})
			require.NoError(t, err)
			wmiddleware.SetCorrelationID("request-7", msg)
			for _, outcome := range []chan struct{}{applied, duplicate} {
				require.NoError(t, s.entry.Publish(s.source, msg.Copy()))
				testkit.Receive(t, outcome)
			}
			require.EqualValues(t, 2, s.calls.Load())
			require.Equal(testkit.Promise(t), 1, testkit.Scan[int](t, db, "select count(*) from effect where feature = $1", t.Name()))
		})
	}
}
