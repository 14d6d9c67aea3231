package delivery_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/handlerrun"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const (
	consumerName = "billing"
	topic        = "orders"
	placed       = "placed"
)

// scene is a consumer's database. Its methods play the processes of that consumer, without a router or a broker.
type scene struct {
	t  *testing.T
	db *sql.DB

	park     delivery.Park
	wrap     message.HandlerMiddleware // between the core and the routes; may be nil
	err      error                     // of the handler, after it has written its effect
	calls    *delivery.CallConfig      // if set, the handler is a call
	attempts int
	hooks    []string
	config   delivery.Config // of the latest process
}

func newScene(t *testing.T) *scene {
	t.Helper()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "create table effect (event_id text)")
	return &scene{t: t, db: db}
}

func (s *scene) handle(msg *message.Message) error {
	if s.calls != nil {
		return handlerrun.From(msg.Context()).Call(handlerrun.Request{Step: "charge", Values: msg.Context(), Call: s.call}, func([]byte) error { return nil })
	}
	s.attempts++
	tx, _ := event.TxFromContext(msg.Context())
	if _, err := tx.ExecContext(msg.Context(), "insert into effect values ($1)", msg.Metadata[event.IDKey]); err != nil {
		return err
	}
	return s.err
}

func (s *scene) call(context.Context, string) ([]byte, error) {
	s.attempts++
	return nil, s.err
}

// start returns the consumer of a process that has a route for one type, and has declared that.
func (s *scene) start(eventType string) *delivery.Consumer {
	s.t.Helper()
	logger := watermill.NewCaptureLogger()
	declared := route.Declare(route.Declaration{Calls: s.calls != nil})
	byTopic, err := delivery.ByTopic([]route.Declared{declared}, func(route.Declared) route.Route {
		return route.Route{Topic: topic, Type: eventType, Handler: s.handle}
	}, logger)
	require.NoError(s.t, err)
	routes, process := byTopic[topic], roster.NewProcess(s.db, postgres.DefaultSchema, logger)
	routes.Declare(consumerName, process)
	process.Add(roster.Entry{Consumer: consumerName, Topic: topic, Types: []string{eventType}})
	require.NoError(s.t, process.Declare(s.t.Context()))

	hook := func(name string) func(*message.Message) {
		return func(*message.Message) { s.hooks = append(s.hooks, name) }
	}
	s.config = delivery.Config{
		Name: consumerName, Routes: routes, Process: process, Timeout: time.Minute,
		Retry:    delivery.Retry{MaxRetries: 1, InitialInterval: time.Microsecond},
		Permits:  make(delivery.Permits, 16),
		Outage:   delivery.NewOutage(s.db, s.t.Context().Done(), logger),
		Activity: activity.NewMonitor(s.db, logger).Consumer(consumerName),
		Settler: delivery.SettlerConfig{DB: s.db, Park: s.park, Logger: logger, OnDisposed: func(_ *message.Message, d inbox.Disposition) {
			s.hooks = append(s.hooks, "OnDisposed "+d.State)
		}},
		Effect: delivery.EffectConfig{
			DB: s.db, Consumer: consumerName, Logger: logger,
			OnApplied: hook("OnApplied"), OnDuplicate: hook("OnDuplicate"), OnMismatched: hook("OnMismatched"),
		},
	}
	if s.calls != nil {
		s.config.Calls = *s.calls
	}
	handler := message.HandlerFunc(routes.Handle)
	if s.wrap != nil {
		handler = s.wrap(handler)
	}
	consumer, err := delivery.NewConsumer(s.config, handler, s.wrap != nil)
	require.NoError(s.t, err)
	return consumer
}

// earlier delivers a message that only prepares the case.
func (s *scene) earlier(consumer *delivery.Consumer, msg *message.Message) {
	s.t.Helper()
	require.Equal(s.t, ack, answerOf(consumer, msg))
	s.err, s.attempts, s.hooks = nil, 0, nil
}

// record returns an event of the type placed, as a subscriber would deliver it. All events have one key.
func record(ctx context.Context, id, payload string) *message.Message {
	msg := message.NewMessage(id, []byte(payload))
	msg.Metadata = message.Metadata{event.IDKey: id, event.TypeKey: placed}
	msg.SetContext(event.ContextWithDelivery(ctx, event.Delivery{Topic: topic, Offset: 7, Key: []byte("order-1")}))
	return msg
}

// nextRound returns the event that the inbox delivers next.
func (s *scene) nextRound() *message.Message {
	s.t.Helper()
	subscriber, err := inbox.NewSubscriber(s.db, inbox.SubscriberConfig{
		Consumer: consumerName, PollInterval: 10 * time.Millisecond, CloseTimeout: time.Millisecond,
	}, nil)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, subscriber.Close()) })
	messages, err := subscriber.Subscribe(s.t.Context(), topic)
	require.NoError(s.t, err)
	return testkit.Receive(s.t, messages)
}

// answer is what the subscriber learns of a delivery.
type answer string

const (
	ack   answer = "ack"
	nack  answer = "nack"
	again answer = "again"
)

func answerOf(consumer *delivery.Consumer, msg *message.Message) answer {
	if err := consumer.Handle(msg); err != nil {
		return again
	}
	select {
	case <-msg.Nacked():
		return nack
	default:
		return ack
	}
}

// rows describes the inbox, such as "e1 parked, e2 blocked".
func (s *scene) rows() string {
	s.t.Helper()
	return testkit.Scan[string](s.t, s.db, `
		select coalesce(string_agg(split_part(event_id, ':', 1) || ' ' || case when skip is null then state else 'skipped' end, ', ' order by event_id), '')
		  from millrace.inbox`)
}
