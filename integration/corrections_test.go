package integration_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/inboxops"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

func TestACorrectionTakesEffectOnlyWhereItsOriginalHasNot(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	p, err := pipeline.New(s.db, pipeline.Config{Broker: pipeline.Postgres, ReplayInterval: tick}, s.logs)
	require.NoError(t, err)
	router, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(t, err)
	order := handlers.Event[string]{Topic: s.topic, Type: "order.placed"}
	var mu sync.Mutex
	effects := map[string][]string{}
	for _, service := range []string{"ship", "bill"} {
		handle := func(way, centre string) error {
			if service == "bill" && centre == "bad" {
				return event.Permanent(errFailed)
			}
			mu.Lock()
			defer mu.Unlock()
			if centre != "other" {
				effects[service+way] = append(effects[service+way], centre)
			}
			return nil
		}
		for way, config := range map[string]handlers.ConsumerConfig{"-on": {}, "-batch": {Batch: 8}} {
			require.NoError(t, p.Consume(service+way, config, order.On(func(_ context.Context, _ *sql.Tx, centre string) error { return handle(way, centre) })))
		}
		require.NoError(t, p.Consume(service+"-slice", handlers.ConsumerConfig{}, order.OnSlice(func(_ context.Context, _ *sql.Tx, items []handlers.Item[string]) error {
			for _, item := range items {
				if err := handle("-slice", item.Value); err != nil {
					return item.Fail(err)
				}
			}
			return nil
		})))
		for way, config := range map[string]handlers.ConsumerConfig{"-router": {}, "-first-stage": {NoTransaction: true, Park: &middleware.Park{For: time.Hour}}} {
			events, err := p.SubscriberWith(service+way, config)
			require.NoError(t, err)
			router.AddConsumerHandler(service+way, s.topic, events, func(msg *message.Message) error {
				return handle(way, string(msg.Payload[1:len(msg.Payload)-1]))
			}).AddMiddleware(p.Middleware)
		}
	}
	testkit.Run(t, p)
	testkit.Run(t, router)
	const consumers, others = 10, 20 // a consumer takes slices only after its first events
	settled := func(events int) {
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			assert.Equal(c, consumers*events, testkit.Scan[int](t, s.db, "select count(*) from millrace.inbox where state not in ('parked', 'blocked')"))
		}, patience, tick)
	}
	for n := range others {
		s.publish(s.topic, event.New(order.Type, []byte(`"other"`), event.WithID(fmt.Sprint(n))))
	}
	s.publish(s.topic, event.New(order.Type, []byte(`"bad"`), event.WithID("order")))
	settled(others + 1)

	correction := inboxops.Correction{Ref: inbox.Ref{Consumer: "bill-on", EventID: "order"}, Payload: []byte(`"good"`)}
	_, err = s.inbox.Correct(t.Context(), correction, s.outbox, inbox.By{Actor: "ann", Reason: "typing error"})
	require.NoError(t, err)
	settled(others + 2)
	mu.Lock()
	defer mu.Unlock()
	for _, way := range []string{"-on", "-batch", "-slice", "-router", "-first-stage"} {
		assert.Equal(testkit.Promise(t), []string{"bad", "good"}, slices.Concat(effects["ship"+way], effects["bill"+way]), way)
	}
	require.Zero(t, testkit.Scan[int](t, s.db, "select count(*) from millrace.inbox where state = 'dead'"), "a replay would bill twice")

	l, err := ledger.New(s.db, ledger.Config{}, nil)
	require.NoError(t, err)
	report, err := l.Run(t.Context())
	require.NoError(t, err)
	require.True(t, report.Balanced)
}
