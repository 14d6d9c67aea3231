package atleastonce

import (
	"cmp"
	"context"
	"database/sql"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/consumer/admission"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/lostcontext"
	"github.com/millrace-go/millrace/internal/delivery/stucknote"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
)

var deliveriesFail = outage.Lines{
	Begins: "An event cannot be given to its handler; it is delivered again",
	Lasts:  "Events still cannot be given to their handler",
}

// Config has the settings of a consumer's topic.
type Config struct {
	delivery.Config

	Topic  string
	Broker message.Subscriber
	Lost   *lostcontext.Tracker
	// Parks makes a nack a failed attempt, which is retried and then parked. Without it, the subscriber delivers a nacked event again and
	// again, and later events wait, as with plain Watermill.
	Parks bool
	// Limited gives the handler the time limit Effect.HandlerTimeout.
	Limited bool
	// Outer is middleware that gives a message its event_id, before it calls its handler. It may be nil.
	Outer message.HandlerMiddleware
	// Grown gets a signal when the inbox has grown so much that PostgreSQL's statistics may be outdated.
	Grown chan<- struct{}
}

// Subscription stands between the subscribers of one topic and a user's router. It is safe for concurrent use.
type Subscription struct {
	config   Config
	core     *delivery.Consumer
	identify message.HandlerFunc // config.Outer around a handler that does nothing
	script   transport.Scripted  // nil outside the test kit
	table    inboxTable

	// These are the parts that all deliveries share. doc.go lists their files.
	memos     memos
	lookahead lookahead
	asker     asker
	router    userRouter
	nacks     nackRule
	runs      stuckRuns
	rows      *rowWriter

	undelivered outage.Log // limits the lines about failed deliveries
}

// inboxTable is the place of a consumer's rows, for all parts that run statements.
type inboxTable struct {
	db     *sql.DB
	schema string
	store  *inbox.Store
	logger watermill.LoggerAdapter
}

func (t inboxTable) statement(template string) string { return postgres.Statement(template, t.schema) }

// once runs the event's transaction in the inbox, with work in place of a handler. If work returns nil, the transaction marks the event as
// done. Any other result rolls it back.
func (t inboxTable) once(ctx context.Context, e inbox.Event, work func(context.Context, *sql.Tx) error) (inbox.Outcome, error) {
	// No handler runs, so the transaction needs none of the connections that are kept for handlers, and has a short time to begin.
	e.Terms = admission.Terms{BeginTimeout: postgres.SettleTimeout, NoHandler: true}
	return t.store.Once(postgres.Bookkeeping(ctx), e, inbox.Limits{}, work)
}

// NewSubscription returns the Subscription for the messages of a topic, which config.Broker and the inbox deliver.
func NewSubscription(config Config) (*Subscription, error) {
	config.KeyQueues = transport.HasKeyQueues(config.Broker)
	config.Effect.Logger = guard.OrStandardError(config.Effect.Logger)
	if !config.Limited {
		config.Timeout = delivery.NoLimit
	}
	config.Rules = delivery.Rules{
		AwaitsSkips:     true, // the handler has no transaction of the inbox
		LogsEachParking: true, // Watermill would log each failure too
		DayEndsWaits:    true,
		KeylessOvertake: true,          // the user has chosen Park so that the topic continues
		AwaitsReplays:   !config.Parks, // without Park, a partition keeps its order
		KeepsEveryUUID:  true,          // a row may have a spare id
	}
	var skip message.HandlerFunc // visit.Attempt calls the router, so the core needs a handler only to skip events
	if config.Routes != nil {
		skip = config.Routes.Handle
	}
	const hasUserMiddleware = false
	core, err := delivery.NewConsumer(config.Config, skip, hasUserMiddleware)
	if err != nil {
		return nil, err
	}
	table := inboxTable{config.Effect.DB, cmp.Or(config.Settler.Schema, postgres.DefaultSchema), core.Store(), config.Effect.Logger}
	s := &Subscription{config: config, core: core, table: table}
	s.script, _ = config.Broker.(transport.Scripted)
	s.identify = func(*message.Message) ([]*message.Message, error) { return nil, nil }
	if config.Outer != nil {
		s.identify = config.Outer(s.identify)
	}
	s.asker = asker{table: table, lookahead: &s.lookahead, claimTime: config.Calls.ClaimTime}
	s.router = userRouter{topic: config.Topic, timeout: config.Timeout, lost: config.Lost, script: s.script}
	s.nacks = nackRule{table: table, parks: config.Parks}
	s.rows = newRowWriter(&inserter{table: table, consumer: config.Name, grown: config.Grown}, &s.asker, config.Outage)
	return s, nil
}

// Emit delivers msg, and acknowledges it only when the inbox has the event's row. The router gets its copies of msg through out.
// A closed stop ends the wait for the router to take a copy, and a closed gone ends the wait for its answer.
func (s *Subscription) Emit(msg *message.Message, out chan<- *message.Message, stop, gone <-chan struct{}) {
	delivery.GrowStack(false) // each message has a goroutine of its own
	if s.script != nil {
		done := s.script.Busy() // the test kit waits for this delivery
		defer done()
	}
	msg.SetContext(delivery.WithTopic(msg.Context(), &s.config.Topic)) // no router has added the topic yet
	_, err := s.identify(msg)
	if err == nil {
		v := newVisit(s, msg, link{out, stop, gone})
		err = s.core.HandleWith(&v.d, v.deliver)
	}
	if err != nil {
		s.undelivered.Failed(s.table.logger, deliveriesFail, err, delivery.LogKeys(msg, s.config.Name).Fields())
		msg.Nack()
	}
	msg.Ack() // does nothing if the message is nacked
}

// NewStuckWatch returns the watch that shows the subscription's stuck events to operators.
func (s *Subscription) NewStuckWatch() *StuckWatch {
	notes := stucknote.NewTable(s.table.db, s.table.schema, s.config.Name, s.config.Topic, s.table.logger)
	notes.SweepLater()
	return &StuckWatch{runs: &s.runs, table: notes, logger: s.table.logger}
}
