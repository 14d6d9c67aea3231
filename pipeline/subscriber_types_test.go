package pipeline_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// choosy is a team whose router notes each message that reaches it, in front of all other middleware.
type choosy struct {
	*team

	mu   sync.Mutex
	seen []string
}

func newChoosy(t *testing.T) *choosy {
	t.Helper()
	return &choosy{team: newTeam(t)}
}

// subscribe runs a handler with these settings. Without a chain, it has the pipeline's Middleware.
func (c *choosy) subscribe(config handlers.ConsumerConfig, handle message.NoPublishHandlerFunc, chain ...message.HandlerMiddleware) (stop func()) {
	subscriber, err := c.p.SubscriberWith(c.name, config)
	require.NoError(c.t, err)
	if chain == nil {
		chain = append(chain, c.p.Middleware)
	}
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			c.mu.Lock()
			c.seen = append(c.seen, string(msg.Payload))
			c.mu.Unlock()
			return h(msg)
		}
	})
	router.AddConsumerHandler("bill", c.topic, subscriber, handle).AddMiddleware(chain...)
	stop = testkit.Run(c.t, router)
	<-router.Running()
	return stop
}

func acceptAll(*message.Message) error { return nil }

func (c *choosy) reached() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.seen)
}

// typed returns a message whose id and payload are id, with these pairs as its metadata.
func typed(id string, pairs ...string) *message.Message {
	msg := message.NewMessage(id, []byte(id))
	msg.Metadata.Set(event.IDKey, id)
	for pair := range slices.Chunk(pairs, 2) {
		msg.Metadata.Set(pair[0], pair[1])
	}
	return msg
}

func (c *choosy) send(messages ...*message.Message) {
	require.NoError(c.t, c.p.Publisher().Publish(c.topic, messages...))
}

// awaitRows waits until the inbox has these rows. Each has its id, and the type of a skip or else its state.
func (c *choosy) awaitRows(want string) {
	c.t.Helper()
	testkit.AwaitQuery(c.t, c.db, want, patience, 20*time.Millisecond, `
		select coalesce(string_agg(event_id || ' ' || case when skip = 'open' then unrouted_type else state end, ', ' order by event_id), '')
		  from millrace.inbox`)
}

func inBothModes(t *testing.T, test func(t *testing.T, config handlers.ConsumerConfig)) {
	t.Helper()
	for _, noTransaction := range []bool{false, true} {
		t.Run(fmt.Sprint("NoTransaction=", noTransaction), func(t *testing.T) {
			t.Parallel()
			test(t, handlers.ConsumerConfig{NoTransaction: noTransaction, Types: []string{"OrderPaid"}})
		})
	}
}

func TestTypesKeepOnlyEventsThatAreSurelyUnwantedFromTheRouter(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	inBothModes(t, func(t *testing.T, config handlers.ConsumerConfig) {
		c := newChoosy(t)
		c.subscribe(config, acceptAll)
		c.send(typed("a", "name", "Viewed"), typed("b", "name", "OrderPaid"), typed("c"), typed("d", event.TypeKey, "paid", "name", "OrderPaid"),
			typed("e", event.TypeKey, "OrderPaid", "name", "paid"), typed("f", event.TypeKey, "viewed", "name", "Viewed"))
		c.awaitRows("a Viewed, b done, c done, d done, e done, f viewed")
		require.Equal(t, []string{"b", "c", "d", "e"}, c.reached())
		c.await(c.metrics, `millrace_consumer_applied_total{consumer="billing"} 6`)
		require.Empty(t, c.errors())
	})
}

func TestAMarshalerDecidesTheTypeThatTypesCompare(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	inBothModes(t, func(t *testing.T, config handlers.ConsumerConfig) {
		c := newChoosy(t)
		route.SetTypeOf(&config, func(msg *message.Message) string { return msg.Metadata["kind"] })
		c.subscribe(config, acceptAll)
		c.send(typed("a", event.TypeKey, "x", "kind", "OrderPaid"), typed("b", event.TypeKey, "OrderPaid", "kind", "Viewed"), typed("c", event.TypeKey, "x"))
		c.awaitRows("a done, b Viewed, c done")
		require.Equal(t, []string{"a", "c"}, c.reached())
	})
}

func TestTheConsumersMiddlewareMayRenameATypeIntoTypes(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	c := newChoosy(t)
	rename := func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			msg.Metadata["name"] = strings.TrimPrefix(msg.Metadata["name"], "Old")
			return h(msg)
		}
	}
	c.subscribe(handlers.ConsumerConfig{Types: []string{"Paid"}, Middleware: []message.HandlerMiddleware{rename}}, acceptAll)
	c.send(typed("a", "name", "OldViewed"), typed("b", "name", "OldPaid"), typed("c", "name", "Paid"))
	c.awaitRows("a Viewed, b done, c done")
	require.Equal(t, []string{"b", "c"}, c.reached())
	require.Empty(t, c.errors())
}

func TestTypesWorkWithAChainOfTheTeamsOwnAndDifferByTopic(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	c := newChoosy(t)
	c.subscribe(handlers.ConsumerConfig{Types: []string{"Paid"}}, acceptAll, c.chain()...)
	c.send(typed("a", "name", "Paid"), typed("b", "name", "Sent"))
	c.topic = "parcels"
	c.subscribe(handlers.ConsumerConfig{Types: []string{"Sent"}}, acceptAll, c.chain()...)
	c.send(typed("c", "name", "Paid"), typed("d", "name", "Sent"))
	c.awaitRows("a done, b Sent, c Paid, d done")
	require.ElementsMatch(t, []string{"a", "d"}, c.reached())
	require.Empty(t, c.errors())
}

// The other process counts as live, but takes nothing. It ends when the test deletes its record.
func TestAnEventOfAnotherTypeWaitsForAProcessThatWantsIt(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	const sent, all = `"types": ["Sent"], "others": false`, `"types": [], "others": true`
	for name, want := range map[string]struct{ key, other, rows string }{
		"key":               {"ann", sent, "0 done, 1 parked, 2 blocked, 3 blocked"},
		"key, all types":    {"ann", all, "0 done, 1 parked, 2 blocked, 3 blocked"},
		"no key":            {"", sent, "0 done, 1 parked"}, // the others wait in their partition
		"no key, all types": {"", all, "0 done, 1 parked, 2 done, 3 parked"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBothModes(t, func(t *testing.T, config handlers.ConsumerConfig) {
				c := newChoosy(t)
				c.subscribe(config, acceptAll)
				testkit.Exec(t, c.db, "select millrace.declare_consumers(gen_random_uuid(), 'other', $1)",
					`[{"consumer": "billing", "topic": "orders", "stopped": true, `+want.other+`}]`)
				var messages []*message.Message
				for i, name := range []string{"OrderPaid", "Sent", "OrderPaid", "Sent"} {
					messages = append(messages, typed(fmt.Sprint(i), "name", name))
					if want.key != "" {
						messages[i].Metadata.Set(event.PartitionKeyKey, want.key)
					}
				}
				c.send(messages...)
				c.awaitRows(want.rows)
				if !strings.Contains(want.rows, "2 ") {
					testkit.Never(t, func() bool { return c.rows() != want.rows }, 200*time.Millisecond, 20*time.Millisecond)
				}
				testkit.Exec(t, c.db, "delete from millrace.inbox_process where name = 'other'")
				c.awaitRows("0 done, 1 Sent, 2 done, 3 Sent")
				require.Equal(t, []string{"0", "2"}, slices.Compact(c.reached()))
			})
		})
	}
}

// The old process takes nothing. Unlike the other process above, it is live before the one with Types starts.
func TestAnEventWaitsForTheProcessFromBeforeTypesOnlyUntilThatStops(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	inBothModes(t, func(t *testing.T, config handlers.ConsumerConfig) {
		c := newChoosy(t)
		testkit.Exec(t, c.db, "select millrace.declare_consumers(gen_random_uuid(), 'old', $1)",
			`[{"consumer": "billing", "topic": "orders", "types": [], "others": true}]`)
		c.subscribe(config, acceptAll)
		c.send(typed("a", "name", "Sent", event.PartitionKeyKey, "ann"), typed("b", "name", "OrderPaid", event.PartitionKeyKey, "ann"))
		c.awaitRows("a parked, b blocked")
		testkit.Exec(t, c.db, "update millrace.inbox_process set stopped = true, seen_at = seen_at - interval '10 seconds' where name = 'old'")
		c.send(typed("c", "name", "Sent"))
		c.awaitRows("a Sent, b done, c Sent")
		owed, err := roster.Owed(t.Context(), c.db, "millrace")
		require.NoError(t, err)
		require.Empty(t, owed)
	})
}

func TestAMisspeltTypeIsAnErrorOnceAndARareOneIsNone(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	for way, start := range map[string]func(c *choosy, name string){
		"Types": func(c *choosy, name string) { c.subscribe(handlers.ConsumerConfig{Types: []string{name}}, acceptAll) },
		"route": func(c *choosy, name string) {
			p, err := pipeline.New(c.db, pipeline.Config{Broker: pipeline.Postgres, ConsumeOnly: true}, c.log)
			require.NoError(c.t, err)
			require.NoError(c.t, p.Consume(c.name, handlers.ConsumerConfig{}, handlers.Route{Topic: c.topic, Type: name, Handler: acceptAll}))
			testkit.Run(c.t, p)
		},
	} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			c := newChoosy(t)
			start(c, "OrderPayed")
			c.send(typed("a", "name", "OrderSent"), typed("b", "name", "OrderPaid"), typed("c", "name", "OrderPaid"))
			c.await(c.errors, `waits for "OrderPayed", but the events have the type "OrderPaid"`)
			c.send(typed("d", "name", "OrderPayed"))
			c.awaitRows("a OrderSent, b OrderPaid, c OrderPaid, d done") // events without a key may overtake each other
			c.send(typed("e", "name", "OrdersPayed"), typed("f", "name", "OrderPayed"))
			c.awaitRows("a OrderSent, b OrderPaid, c OrderPaid, d done, e OrdersPayed, f done")
			require.Len(t, loggedErrors(c.log), 1) // e looks like a type that has arrived
		})
	}
}

func TestBadTypesAreRefused(t *testing.T) {
	t.Parallel()
	p, err := pipeline.New(testkit.Migrated(t), pipeline.Config{Broker: pipeline.Postgres}, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	for refusal, types := range map[string][]string{
		`"" is no type`: {"Paid", ""}, `" " is no type`: {" "}, `write "Paid"`: {"Paid\n"}, `"Paid" is there twice`: {"Paid", "Sent", "Paid"},
	} {
		_, err := p.SubscriberWith("billing", handlers.ConsumerConfig{Types: types})
		require.ErrorContains(t, err, refusal)
	}
	err = p.Consume("billing", handlers.ConsumerConfig{Types: []string{"Paid"}}, handlers.Route{Topic: "orders", Handler: acceptAll})
	require.ErrorContains(t, err, "Types needs SubscriberWith")

	subscribe := func(types ...string) error {
		subscriber, err := p.SubscriberWith("billing", handlers.ConsumerConfig{Types: types})
		require.NoError(t, err)
		_, err = subscriber.Subscribe(t.Context(), "orders")
		return errors.Join(err, subscriber.Close())
	}
	require.NoError(t, subscribe("Paid", "Sent"))
	require.NoError(t, subscribe("Sent", "Paid"))
	require.ErrorContains(t, subscribe("Paid"), "restart the process")
}
