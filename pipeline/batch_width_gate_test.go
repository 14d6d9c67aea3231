//go:build gate

package pipeline_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// Handlers hang in a backlog, so each running handler is one transaction. The application then takes the other connections.
func TestBatchesWidenOnlyWithinTheLimitsOfPoolAndSubscriber(t *testing.T) {
	t.Parallel()
	const events = 200
	type between struct{ least, most int32 }
	for name, c := range map[string]struct {
		pool, moreConsumers     int
		own                     handlers.ConsumerConfig
		withCall                bool
		subscriber              kafka.SubscriberConfig
		delivered, transactions between
	}{
		"without Batch":      {pool: 24, own: handlers.ConsumerConfig{Batch: 1}, delivered: between{16, 16}, transactions: between{16, 16}},
		"with Batch":         {pool: 24, delivered: between{128, 128}, transactions: between{16, 16}},
		"no limit":           {delivered: between{32, 32}, transactions: between{6, 32}},
		"a small pool":       {pool: 10, delivered: between{64, 64}, transactions: between{6, 6}},
		"three consumers":    {pool: 6, moreConsumers: 2, delivered: between{96, 96}, transactions: between{3, 4}},
		"own Parallelism":    {pool: 24, own: handlers.ConsumerConfig{Parallelism: 5}, delivered: between{5, 5}, transactions: between{5, 5}},
		"shared Parallelism": {pool: 24, subscriber: kafka.SubscriberConfig{Parallelism: 9}, delivered: between{9, 9}, transactions: between{9, 9}},
		"RateLimit":          {pool: 24, own: handlers.ConsumerConfig{RateLimit: handlers.RateLimit{Events: 1000}}, delivered: between{32, 32}, transactions: between{16, 22}},
		"Call":               {pool: 24, withCall: true, delivered: between{32, 32}, transactions: between{16, 22}},
		"MaxInFlight":        {pool: 24, subscriber: kafka.SubscriberConfig{MaxInFlight: 4}, delivered: between{4, 8}, transactions: between{4, 8}},
		"MaxInFlightBytes":   {pool: 24, subscriber: kafka.SubscriberConfig{MaxInFlightBytes: 20_000}, delivered: between{4, 40}, transactions: between{4, 16}},
	} {
		t.Run(name, func(t *testing.T) {
			db, dsn := testkit.MigratedDatabase(t)
			pool, topic := testkit.Open(t, "pgx", dsn), backlogOfKeys(t, events)
			pool.SetMaxOpenConns(c.pool)
			pool.SetMaxIdleConns(24)
			p := newPipeline(t, pool, pipeline.Config{
				ConsumeOnly: true, Batch: 8, Subscriber: c.subscriber, HandlerTimeout: time.Hour, MaxCrashes: middleware.NoCrashLimit,
			})
			var delivered, transactions atomic.Int32
			p.Router().AddMiddleware(func(next message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					delivered.Add(1)
					return next(msg)
				}
			})
			hanging, release := context.WithCancel(t.Context())
			defer release()
			routes := []handlers.Route{{Topic: topic, Handler: func(*message.Message) error {
				transactions.Add(1)
				<-hanging.Done()
				return nil
			}}}
			if c.withCall {
				send := func(context.Context, string, int) (int, error) { return 0, nil }
				routes = append(routes, handlers.Call(handlers.Event[int]{Topic: topic, Type: "other"}, "send", send, nil))
			}
			for range 1 + c.moreConsumers {
				require.NoError(t, p.Consume(testkit.Group(t), c.own, routes...))
			}
			ended := started(t.Context(), t, p)
			require.Eventually(t, func() bool {
				return delivered.Load() >= c.delivered.least && transactions.Load() >= c.transactions.least
			}, patience, 10*time.Millisecond)
			testkit.Never(t, func() bool {
				return delivered.Load() > c.delivered.most || transactions.Load() > c.transactions.most
			}, 100*time.Millisecond, 10*time.Millisecond)
			holdAtOnce(t, pool, c.pool-int(c.transactions.most))

			release()
			require.Eventually(t, func() bool {
				return testkit.Scan[int](t, db, "select count(*) from millrace.inbox where state = 'done'") == events*(1+c.moreConsumers)
			}, patience, 20*time.Millisecond)
			require.NoError(t, p.Close())
			require.NoError(t, <-ended)
		})
	}
}

// backlogOfKeys returns a topic with one event of 4 KB for each key. Its record batches are small, so that a fetch can be too.
func backlogOfKeys(t *testing.T, keys int) (topic string) {
	t.Helper()
	topic = testkit.Topic(t, 1)
	var records []*kgo.Record
	for n := range keys {
		id := fmt.Append(nil, n)
		records = append(records, &kgo.Record{
			Topic: topic, Key: id, Value: []byte(strings.Repeat("x", 4000)), Headers: []kgo.RecordHeader{{Key: event.IDKey, Value: id}},
		})
	}
	client := testkit.Client(t, kgo.ProducerBatchMaxBytes(20_000), kgo.ProducerBatchCompression(kgo.NoCompression()))
	require.NoError(t, client.ProduceSync(t.Context(), records...).FirstErr())
	return topic
}

func holdAtOnce(t *testing.T, pool *sql.DB, connections int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for range connections {
		conn, err := pool.Conn(ctx)
		require.NoError(t, err)
		defer conn.Close()
	}
}
