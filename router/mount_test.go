package router_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/router"
)

type shipped struct{ Order string }

// mounted returns a running router of the user's, and a mount on it.
func mounted(t *testing.T, db *sql.DB) (*message.Router, *router.Mounted, *gochannel.GoChannel) {
	t.Helper()
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	own, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(t, err)
	own.AddConsumerHandler("theirs", "other", broker, ignore)
	m, err := router.Mount(own, db, router.Config{
		ReplayInterval: 10 * time.Millisecond, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return broker, nil },
	}, nil)
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- own.Run(context.Background()) }()
	<-own.Running()
	t.Cleanup(func() { assert.NoError(t, errors.Join(own.Close(), <-ended, m.Close())) })
	return own, m, broker
}

func TestAMountedCQRSHandlerIsParkedReplayedAndDeduplicated(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "create table shipment (order_id text)")
	own, m, broker := mounted(t, db)
	var attempts atomic.Int32
	handler := cqrs.NewEventHandler("shipping", func(ctx context.Context, e *shipped) error {
		tx, _ := event.TxFromContext(ctx)
		if _, err := tx.ExecContext(ctx, "insert into shipment values ($1)", e.Order); err != nil || attempts.Add(1) > 1 {
			return err
		}
		return errors.New("the carrier is closed")
	})
	config := handlers.ConsumerConfig{Retry: &middleware.Retry{MaxRetries: middleware.NoRetries}, Park: &middleware.Park{MaxRounds: 1, MinDelay: time.Millisecond}}
	route := handlers.CQRSEvent("orders", cqrs.JSONMarshaler{}, handler)
	require.ErrorContains(t, m.Consume("theirs", config, route), "is there already")
	require.NoError(t, m.Consume("shipping", config, route))
	require.NoError(t, own.RunHandlers(t.Context()))

	msg, err := cqrs.JSONMarshaler{}.Marshal(shipped{"4711"})
	require.NoError(t, err)
	count := func(table string) func() bool {
		return func() bool { return testkit.Scan[int](t, db, "select count(*) from "+table) == 1 }
	}
	require.NoError(t, broker.Publish("orders", msg))
	require.Eventually(t, count("shipment"), time.Minute, 5*time.Millisecond)
	require.NoError(t, broker.Publish("orders", msg))
	require.Eventually(t, count("millrace.inbox_duplicate"), time.Minute, 5*time.Millisecond)
	require.True(t, count("shipment")())
	require.EqualValues(t, 2, attempts.Load())
}

func TestParallelismLimitsAConsumerOverAllItsTopicsAtItsOwnIsolation(t *testing.T) {
	t.Parallel()
	const events, limit = 24, 2
	db := testkit.Migrated(t)
	own, m, broker := mounted(t, db)
	var running atomic.Int32
	handled := make(chan int32, events)
	route := func(topic string) handlers.Route {
		return handlers.Event[shipped]{Topic: topic, Type: "shipped"}.On(func(ctx context.Context, tx *sql.Tx, _ shipped) error {
			handled <- running.Add(1)
			defer running.Add(-1)
			var level string
			err := tx.QueryRowContext(ctx, "select current_setting('transaction_isolation') from pg_sleep(0.01)").Scan(&level)
			assert.Equal(t, "repeatable read", level)
			return err
		})
	}
	require.ErrorContains(t, m.Consume("slow", handlers.ConsumerConfig{Parallelism: limit, Batch: 3}, route("a")), "would never fill")
	require.NoError(t, m.Consume("slow", handlers.ConsumerConfig{Parallelism: limit, Isolation: "repeatable read"}, route("a"), route("b")))
	require.ErrorContains(t, m.Consume("slow", handlers.ConsumerConfig{}, route("c"), route("d")), "is there already")
	require.NoError(t, own.RunHandlers(t.Context()))
	for n := range events {
		require.NoError(t, broker.Publish([]string{"a", "b"}[n%2], event.New("shipped", []byte("{}"))))
	}
	for range events {
		require.LessOrEqual(t, testkit.Receive(t, handled), int32(limit))
	}
	require.Eventually(t, func() bool { return testkit.Scan[int](t, db, "select count(*) from millrace.inbox") == events }, time.Minute, 5*time.Millisecond)
}

func TestMountRefusesWhatItWouldNotRun(t *testing.T) {
	t.Parallel()
	own, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(t, err)
	_, err = router.Mount(own, testkit.DB(t), router.Config{Publisher: &flakyPublisher{}}, nil)
	require.ErrorContains(t, err, "runs no relay")
	_, err = router.Mount(own, testkit.DB(t), router.Config{Upkeep: router.UpkeepConfig{Mode: router.UpkeepOn}}, nil)
	require.ErrorContains(t, err, "Upkeep is on")
}
