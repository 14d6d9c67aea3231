package pipeline_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

type (
	bookSeat   struct{ Trip string }
	cancelSeat struct{ Trip string }
	seatBooked struct{ Trip string }
	seatFreed  struct{ Trip string }
	seatMoved  struct{ Trip string }
)

// agency is a service with cqrs on a Watermill Pub/Sub. All its commands share a topic, and all its events another.
type agency struct {
	t         *testing.T
	db        *sql.DB // the test's own pool
	p         *pipeline.Pipeline
	broker    *gochannel.GoChannel
	router    *message.Router
	marshaler cqrs.CommandEventMarshaler
	log       *testkit.Log
}

// unclosed lets consumers share a Pub/Sub.
type unclosed struct{ message.Subscriber }

func (unclosed) Close() error { return nil }

func newAgency(t *testing.T) *agency {
	t.Helper()
	return newAgencyOn(t, "")
}

// newAgencyOn uses the Pub/Sub as the pipeline's Transport if broker is empty.
func newAgencyOn(t *testing.T, broker pipeline.Broker) *agency {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, "create table seat (n serial, note text unique)")
	a := &agency{
		t: t, db: db, broker: gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil),
		router: message.NewDefaultRouter(watermill.NopLogger{}), marshaler: cqrs.JSONMarshaler{}, log: &testkit.Log{},
	}
	config := pipeline.Config{NoDeadLetterRecords: true, Retry: middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}}
	if config.Broker = broker; broker == "" {
		config.Transport = &pipeline.Transport{
			Publisher:  a.broker,
			Subscriber: func(string) (message.Subscriber, error) { return unclosed{a.broker}, nil },
		}
	}
	var err error
	a.p, err = pipeline.Open(t.Context(), dsn+"&pool_max_conns=2", config, a.log)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, a.p.Close()) })
	a.router.AddMiddleware(a.p.Middleware)
	return a
}

func (a *agency) commandConfig() cqrs.CommandProcessorConfig {
	return cqrs.CommandProcessorConfig{
		Marshaler:              a.marshaler,
		GenerateSubscribeTopic: func(cqrs.CommandProcessorGenerateSubscribeTopicParams) (string, error) { return "commands", nil },
	}
}

func (a *agency) eventConfig() cqrs.EventProcessorConfig {
	return cqrs.EventProcessorConfig{
		Marshaler: a.marshaler, AckOnUnknownEvent: true,
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return "events", nil },
	}
}

func (a *agency) groupConfig() cqrs.EventGroupProcessorConfig {
	return cqrs.EventGroupProcessorConfig{
		Marshaler: a.marshaler, AckOnUnknownEvent: true,
		GenerateSubscribeTopic: func(cqrs.EventGroupProcessorGenerateSubscribeTopicParams) (string, error) { return "events", nil },
	}
}

func (a *agency) onCommands(c *handlers.CQRS, config cqrs.CommandProcessorConfig, all ...cqrs.CommandHandler) {
	a.t.Helper()
	processor, err := c.NewCommandProcessor(a.router, config)
	require.NoError(a.t, err)
	require.NoError(a.t, processor.AddHandlers(all...))
}

func (a *agency) onEvents(c *handlers.CQRS, config cqrs.EventProcessorConfig, all ...cqrs.EventHandler) {
	a.t.Helper()
	processor, err := c.NewEventProcessor(a.router, config)
	require.NoError(a.t, err)
	require.NoError(a.t, processor.AddHandlers(all...))
}

func (a *agency) onGroup(c *handlers.CQRS, config cqrs.EventGroupProcessorConfig, name string, all ...cqrs.GroupEventHandler) {
	a.t.Helper()
	processor, err := c.NewEventGroupProcessor(a.router, config)
	require.NoError(a.t, err)
	require.NoError(a.t, processor.AddHandlersGroup(name, all...))
}

func (a *agency) commands(publisher message.Publisher) *cqrs.CommandBus {
	bus, err := cqrs.NewCommandBusWithConfig(publisher, cqrs.CommandBusConfig{
		Marshaler:            a.marshaler,
		GeneratePublishTopic: func(cqrs.CommandBusGeneratePublishTopicParams) (string, error) { return "commands", nil },
	})
	require.NoError(a.t, err)
	return bus
}

func (a *agency) events(publisher message.Publisher) *cqrs.EventBus {
	bus, err := cqrs.NewEventBusWithConfig(publisher, cqrs.EventBusConfig{
		Marshaler:            a.marshaler,
		GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return "events", nil },
	})
	require.NoError(a.t, err)
	return bus
}

func (a *agency) send(commands ...any) {
	a.t.Helper()
	for _, command := range commands {
		require.NoError(a.t, a.commands(a.p.Publisher()).Send(a.t.Context(), command))
	}
}

func (a *agency) publish(events ...any) {
	a.t.Helper()
	for _, e := range events {
		require.NoError(a.t, a.events(a.p.Publisher()).Publish(a.t.Context(), e))
	}
}

func (a *agency) start() {
	testkit.Run(a.t, a.p)
	testkit.Run(a.t, a.router)
}

// note writes a row in the context's transaction, or else by itself.
func (a *agency) note(ctx context.Context, text string) error {
	return a.p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "insert into seat (note) values ($1)", text)
		return err
	})
}

// noting returns a handler that notes its label and its message.
func noting[T any](a *agency, label string) func(context.Context, *T) error {
	return func(ctx context.Context, value *T) error { return a.note(ctx, fmt.Sprint(label, *value)) }
}

func (a *agency) notes() []string {
	return testkit.Column[string](a.t, a.db, `select note from seat order by note collate "C"`)
}

// awaitInbox waits until the inbox has these numbers of rows, such as "billing done 2, billing skipped 1".
func (a *agency) awaitInbox(want string) {
	a.t.Helper()
	testkit.AwaitQuery(a.t, a.db, want, patience, 5*time.Millisecond, `select coalesce(string_agg(line, ', ' order by line collate "C"), '') from (
		select concat_ws(' ', consumer, case when skip is null then state else 'skipped' end) || ' ' || count(*) as line
		from millrace.inbox group by consumer, state, skip) lines`)
}

func (a *agency) written(topic string) int {
	return testkit.Scan[int](a.t, a.db, "select count(*) from millrace.outbox where topic = $1", topic)
}
