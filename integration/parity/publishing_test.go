//go:build gate

package parity_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// inherited is what each follow-up has from its cause, whichever way it is published and whichever way its handler consumes.
const inherited = "cause=a tenant=acme correlation=order trace=parent"

// wayToPublish is one row of the table of the ways to publish. It lists what may differ, which is the id and the key:
//
//	stable  the id is derived from the handled event
//	random  it is not
//	key     the follow-up has the handled event's key
type wayToPublish struct {
	name    string // also the topic
	publish func(f followUp) error
	want    line
}

// The differences that stay have these reasons:
//   - Only a handler's transaction numbers follow-ups, so no id is stable outside it.
//   - A handler may have stored a message's UUID, or the id of event.New. So Outbox keeps the first, and Handle under pipeline.New the second.
//   - A key would move the events of a handler that was written for a broker to other partitions. So only Consume gives one to all
//     follow-ups, and elsewhere only returned messages and declared events get one.
//   - watermill-sql shows its adapter no transaction.
//   - Without the handler's context and without its transaction, nothing links an event to the handler.
var waysToPublish = []wayToPublish{
	{"Publisher", func(f followUp) error { return f.Publisher().Publish(f.topic, f.plain()) }, usual},
	{"copied-metadata", func(f followUp) error {
		copied := f.handled.CopyWithContext()
		delete(copied.Metadata, event.PartitionKeyKey)
		return f.Publisher().Publish(f.topic, copied)
	}, usual},
	{"cqrs", func(f followUp) error {
		bus, err := cqrs.NewEventBusWithConfig(f.Publisher(), cqrs.EventBusConfig{
			Marshaler:            cqrs.JSONMarshaler{},
			GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return f.topic, nil },
		})
		if err != nil {
			return err
		}
		return bus.Publish(f.ctx, thing{})
	}, usual},
	{"envelope", func(f followUp) error {
		return forwarder.NewPublisher(f.Publisher(), forwarder.PublisherConfig{}).Publish(f.topic, f.plain())
	}, usual},
	{"WithTx", joined(func(f followUp) error { return outbox.WithTx(f.Publisher(), f.tx).Publish(f.topic, f.plain()) }), usual},
	{"WithEventIDs", joined(func(f followUp) error { return outbox.WithEventIDs(f.Outbox()).Publish(f.topic, f.plain()) }), usual},
	{"event.FollowUp", func(f followUp) error { return f.Publisher().Publish(f.topic, f.event()) }, usual},
	{"PublishNew", joined(func(f followUp) error {
		_, err := f.Outbox().PublishNew(f.topic, f.event())
		return err
	}), usual},
	{"timer", joined(func(f followUp) error {
		return f.Outbox().Schedule(f.topic, "key", time.Now().Add(time.Hour), f.event())
	}), usual},
	{"pgx", joined(func(f followUp) error {
		native, err := pgxtx.FromContext(f.ctx)
		if err != nil {
			return err
		}
		return pgxtx.WithTx(f.Publisher(), native).Publish(f.topic, f.event())
	}), usual},
	{"event.New", joined(func(f followUp) error {
		return f.Outbox().Publish(f.topic, event.InTx(f.ctx, event.New("thing.followed", nil), f.tx))
	}), see("", "stable "+inherited, but(on, "stable key "+inherited), but(handle|noTx, "random "+inherited))},
	{"declared", joined(func(f followUp) error {
		return handlers.Event[thing]{Topic: f.topic, Type: "thing.followed"}.Publish(f.ctx, f.Outbox(), thing{})
	}), see("", "stable key "+inherited, but(handle, "random key "+inherited), but(noTx, "random "+inherited))},
	{"Outbox", joined(func(f followUp) error { return f.Outbox().Publish(f.topic, f.plain()) }),
		see("", "random "+inherited, but(on, "random key "+inherited))},
	{"without-context", joined(func(f followUp) error {
		bound, err := outbox.NewPublisher(f.tx, outbox.PublisherConfig{}, nil)
		if err != nil {
			return err
		}
		return outbox.WithEventIDs(bound).Publish(f.topic, f.plain().Copy())
	}), see("", "stable "+inherited, but(on, "stable key "+inherited), but(noTx, "random"))},
	{"watermill-sql", joined(func(f followUp) error {
		stock, err := wsql.NewPublisher(f.tx, wsql.PublisherConfig{SchemaAdapter: outbox.SchemaAdapter{}}, nil)
		if err != nil {
			return err
		}
		return stock.Publish(f.topic, f.plain())
	}), see("", "random "+inherited)},
	{"IndependentTx", func(f followUp) error {
		return outbox.IndependentTx(f.ctx, f.DB(), func(ctx context.Context, _ *sql.Tx) error {
			f.ctx = ctx
			return f.Publisher().Publish(f.topic, f.plain())
		})
	}, see("", "random "+inherited)},
}

var (
	usual = see("", "stable "+inherited, but(on, "stable key "+inherited), but(noTx, "random "+inherited))
	// Consume has no topic for returned messages.
	returned = see("", "stable key "+inherited, but(on, ""), but(noTx, "random "+inherited))
)

// TestParityOfPublishing lets one handler of each kind publish in all ways.
func TestParityOfPublishing(t *testing.T) {
	for _, w := range []way{on, handle, composed, noTx} {
		t.Run(w.String(), func(t *testing.T) {
			t.Parallel()
			_, dsn := testkit.MigratedDatabase(t)
			db := testkit.Open(t, "pgx", dsn)
			p, err := pipeline.New(db, pipeline.Config{Broker: pipeline.Postgres}, nil)
			require.NoError(t, err)
			require.NoError(t, p.Publisher().Publish("things", event.New(eventType, nil, event.WithID("a"), event.PartitionKey("k"),
				event.CausedBy("earlier"), event.Tenant("acme"), event.Meta(event.CorrelationIDKey, "order"), event.Meta(event.TraceparentKey, "parent"))))

			results := make(chan error, 1)
			consume(t, p, w, func(msg *message.Message) error {
				var errs []error
				for _, row := range waysToPublish {
					if err := row.publish(followUp{Pipeline: p, ctx: msg.Context(), handled: msg, topic: row.name}); err != nil {
						errs = append(errs, fmt.Errorf("%s: %w", row.name, err))
					}
				}
				results <- errors.Join(errs...)
				return nil
			})
			require.NoError(t, testkit.Receive(t, results))
			require.Eventually(t, func() bool {
				return testkit.Scan[bool](t, db, "select exists (select from millrace.inbox where state = 'done')")
			}, patience, pollInterval)

			for _, row := range append([]wayToPublish{{name: "returned", want: returned}}, waysToPublish...) {
				assert.Equal(t, row.want.of(w), testkit.Scan[string](t, db, followUpSQL, row.name), row.name)
			}
		})
	}
}

const followUpSQL = `
	select coalesce(string_agg(concat_ws(' ', case when event_id like '________-____-5%' then 'stable' else 'random' end,
	                 case when partition_key = 'k' then 'key' end, 'cause=' || (metadata->>'causation_id'), 'tenant=' || tenant,
	                 'correlation=' || (metadata->>'correlation_id'), 'trace=' || (metadata->>'traceparent')), '; '), '')
	  from (select topic, event_id, partition_key, tenant, metadata from millrace.outbox
	         union all
	        select topic, event_id, partition_key, tenant, metadata from millrace.outbox_timer) written
	 where topic = $1`

// consume starts the pipeline with one handler. Where it can, that handler also returns a message without a context.
func consume(t *testing.T, p *pipeline.Pipeline, w way, handler message.NoPublishHandlerFunc) {
	returning := func(msg *message.Message) ([]*message.Message, error) {
		return []*message.Message{message.NewMessage(uuid.NewString(), nil)}, handler(msg)
	}
	switch w {
	case on:
		require.NoError(t, p.Consume("follow", handlers.ConsumerConfig{}, handlers.Route{Topic: "things", Handler: handler}))
	case handle:
		require.NoError(t, p.HandleWithEvents("follow", "things", "returned", returning))
	default:
		things, err := p.SubscriberWith("follow", handlers.ConsumerConfig{NoTransaction: w == noTx})
		require.NoError(t, err)
		rt, err := message.NewRouter(message.RouterConfig{}, nil)
		require.NoError(t, err)
		rt.AddMiddleware(p.Middleware, middleware.ReturnThrough(p.Publisher()))
		rt.AddHandler("follow", "things", things, "returned", p.Publisher(), returning)
		testkit.Run(t, p)
		testkit.Run(t, rt)
		return
	}
	testkit.Run(t, p)
}

// followUp has what a handler needs to publish one.
type followUp struct {
	*pipeline.Pipeline
	ctx     context.Context //nolint:containedctx // it is an argument of the handler
	tx      *sql.Tx         // set by joined
	handled *message.Message
	topic   string
}

func (f followUp) plain() *message.Message {
	return message.NewMessageWithContext(f.ctx, uuid.NewString(), nil)
}

func (f followUp) event() *message.Message {
	return event.New("thing.followed", nil, event.FollowUp(f.ctx, f.topic))
}

// joined publishes in the handler's transaction, or in a new one if the handler has none.
func joined(publish func(followUp) error) func(followUp) error {
	return func(f followUp) error {
		return f.JoinTx(f.ctx, func(ctx context.Context, tx *sql.Tx) error {
			f.ctx, f.tx = ctx, tx
			return publish(f)
		})
	}
}
