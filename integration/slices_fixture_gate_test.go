//go:build gate

package integration_test

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// history returns the versions from to last of some orders, a version of each in turn.
func history(orders, from, last int) (messages []*message.Message) {
	for version := from; version <= last; version++ {
		for order := range orders {
			messages = append(messages, orderEvent(fmt.Sprint("o", order), version))
		}
	}
	return messages
}

// send puts messages on a partition, without the outbox.
func (s *system) send(partition int32, messages ...*message.Message) {
	s.t.Helper()
	records := make([]*kgo.Record, len(messages))
	for i, msg := range messages {
		records[i] = copyOf(msg, s.topic, partition)
	}
	s.produce(records...)
}

// slicer returns a route that writes the effects of a slice and then calls after, which may be nil.
func (s *system) slicer(consumer, eventType string, after func(ctx context.Context, tx *sql.Tx, items []changeItem) error) handlers.Route {
	return handlers.Event[change]{Topic: s.topic, Type: eventType}.OnSlice(func(ctx context.Context, tx *sql.Tx, items []changeItem) error {
		if err := effectOfAll(ctx, tx, consumer, items); err != nil || after == nil {
			return err
		}
		return after(ctx, tx, items)
	})
}

func (s *system) consumeRoutes(config pipeline.Config, consumer string, own handlers.ConsumerConfig, routes ...handlers.Route) (stop func()) {
	s.t.Helper()
	config.ConsumeOnly = true
	p := s.pipeline(config)
	require.NoError(s.t, p.Consume(consumer, own, routes...))
	return s.start(p)
}

// requireOnceInOrder asserts that n events have taken effect, each once and in the order of its versions.
func (s *system) requireOnceInOrder(consumer string, n int) {
	s.t.Helper()
	promise := testkit.Promise(s.t)
	require.Equal(promise, n, s.count("select count(*) from effect where consumer = $1", consumer))
	require.Equal(promise, n, s.count("select count(distinct event_id) from effect where consumer = $1", consumer))
	require.Zero(promise, s.count(`select count(*) from (
		select split_part(event_id, '-v', 2)::int as version,
		       lag(split_part(event_id, '-v', 2)::int) over (partition by split_part(event_id, '-v', 1) order by n) as before
		  from effect where consumer = $1) e where version < before`, consumer))
}

// transactions counts the transactions that have written a consumer's effects.
func (s *system) transactions(consumer string) int {
	return s.count("select count(distinct xmin::text) from effect where consumer = $1", consumer)
}

func itemWithID(items []changeItem, id string) (changeItem, bool) {
	for _, item := range items {
		if item.Message.Metadata[event.IDKey] == id {
			return item, true
		}
	}
	return changeItem{}, false
}
