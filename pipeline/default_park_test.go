package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// priceList has a handler that notes each number as its effect, but fails on 1 until it is mended.
type priceList struct {
	*watchedService
	failure error
	mended  atomic.Bool
}

func newPriceList(t *testing.T, config pipeline.Config) *priceList {
	config.ReplayInterval = 10 * time.Millisecond
	s := &priceList{watchedService: newWatchedService(t, config), failure: errors.New("HTTP 503")}
	testkit.Exec(t, s.db, "create table price (at serial, n int)")
	return s
}

func (s *priceList) set(ctx context.Context, tx *sql.Tx, n int) error {
	if n == 1 && !s.mended.Load() {
		return s.failure
	}
	_, err := tx.ExecContext(ctx, "insert into price (n) values ($1)", n)
	return err
}

// send publishes a number, and waits until the consumer has stored it. An empty key is none.
func (s *priceList) send(n int, key string) {
	s.t.Helper()
	var attributes []event.Attribute
	if key != "" {
		attributes = append(attributes, event.PartitionKey(key))
	}
	require.NoError(s.t, s.JoinTx(s.t.Context(), func(ctx context.Context, _ *sql.Tx) error { return numbers.Publish(ctx, s.Outbox(), n, attributes...) }))
	testkit.AwaitQuery(s.t, s.db, 0, patience, 10*time.Millisecond, "select (select count(*) from millrace.outbox) - count(*) from millrace.inbox")
}

func (s *priceList) mendAndRequire(want ...int) {
	s.t.Helper()
	s.mended.Store(true)
	testkit.Exec(s.t, s.db, "update millrace.inbox set due_at = now() where state = 'parked' and claimed_until is null")
	s.awaitRows("done", len(want))
	require.Equal(testkit.Promise(s.t), want, testkit.Column[int](s.t, s.db, "select n from price order by at"))
}

func (s *priceList) consume(config handlers.ConsumerConfig) {
	require.NoError(s.t, s.Consume("books", config, numbers.On(s.set)))
	testkit.Run(s.t, s)
}

func (s *priceList) handle() {
	require.NoError(s.t, s.Handle("books", numbers.Topic, handlers.JSON(s.set)))
	testkit.Run(s.t, s)
}

func (s *priceList) underMiddleware(config handlers.ConsumerConfig) {
	s.onOwnRouter(config, handlers.JSON(s.set), s.Middleware)
}

func TestWithoutSettingsAnEventOutlastsAFaultAndKeepsItsPlace(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*priceList){
		"Consume": func(s *priceList) { s.consume(handlers.ConsumerConfig{}) },
		"Handle":  (*priceList).handle,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newPriceList(t, pipeline.Config{})
			start(s)
			s.send(1, "a")
			s.send(2, "a")
			s.send(3, "b")
			require.Equal(t, 1, testkit.Scan[int](t, s.db, "select count(*) from millrace.inbox where state = 'parked'"))
			s.mendAndRequire(3, 1, 2)
		})
	}
}

func TestWithoutSettingsAVersionGapDoesNotBlockItsKey(t *testing.T) {
	t.Parallel()
	s := newPriceList(t, pipeline.Config{})
	s.failure = handlers.ErrGap
	s.consume(handlers.ConsumerConfig{})
	s.send(1, "a")
	s.send(2, "a")
	s.mendAndRequire(2, 1)
}

// The numbers 1 and 2 have no key, and 3 has one.
func TestEventsWithoutAKeyWaitForEachOtherIfTheirHandlerRunsAlone(t *testing.T) {
	t.Parallel()
	waits, overtakes := []int{3, 1, 2}, []int{2, 3, 1}
	for name, c := range map[string]struct {
		workers int
		start   func(*priceList)
		want    []int
	}{
		"Middleware":     {0, func(s *priceList) { s.underMiddleware(handlers.ConsumerConfig{}) }, waits},
		"Parallelism 1":  {0, func(s *priceList) { s.consume(handlers.ConsumerConfig{Parallelism: 1}) }, waits},
		"a lone worker":  {1, (*priceList).handle, waits},
		"Parallelism 2":  {0, func(s *priceList) { s.underMiddleware(handlers.ConsumerConfig{Parallelism: 2}) }, overtakes},
		"keys at a time": {0, (*priceList).handle, overtakes},
		"RetryAfter": {0, func(s *priceList) {
			s.failure = event.RetryAfter(s.failure, time.Hour)
			s.underMiddleware(handlers.ConsumerConfig{})
		}, overtakes},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newPriceList(t, pipeline.Config{Subscriber: kafka.SubscriberConfig{Parallelism: c.workers}})
			c.start(s)
			s.send(1, "")
			s.send(2, "")
			s.send(3, "a")
			s.mendAndRequire(c.want...)
		})
	}
}

func TestHealthNamesAChainWhoseEventsWait(t *testing.T) {
	t.Parallel()
	s := newWatchedService(t, pipeline.Config{Park: forADay})
	s.onOwnRouter(handlers.ConsumerConfig{}, func(*message.Message) error { return nil },
		middleware.DeadLetter{DB: s.db}.Middleware, middleware.Dedup{DB: s.db}.Middleware)
	require.Eventually(t, func() bool { return s.Health(t.Context()) == nil }, patience, 10*time.Millisecond)
	s.publish(1)
	s.awaitLine("does not reach a chain of your own")
	require.ErrorContains(t, s.Health(t.Context()), "consumer books: events of numbers wait, because the middleware does not fit its subscriber: Park.For")
}
