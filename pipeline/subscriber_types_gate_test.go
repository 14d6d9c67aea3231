//go:build gate

package pipeline_test

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/router"
)

func newChoosyOnKafka(t *testing.T, partitions int) *choosy {
	t.Helper()
	c := &choosy{team: newTeamOn(t, testkit.Migrated(t), pipeline.Config{Brokers: testkit.Kafka(t), ConsumeOnly: true, ReplayInterval: 20 * time.Millisecond})}
	c.name, c.topic = testkit.Group(t), testkit.Topic(t, partitions)
	return c
}

// plainRecord returns a record of a plain Watermill producer, which has a UUID and no event_id.
func (c *choosy) plainRecord(n int, name string, pairs ...string) *kgo.Record {
	record := &kgo.Record{Topic: c.topic, Key: fmt.Append(nil, n%7), Value: fmt.Append(nil, n)}
	pairs = append(pairs, "name", name, "_watermill_message_uuid", fmt.Sprint("uuid-", n))
	for i := 0; i < len(pairs); i += 2 {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: pairs[i], Value: []byte(pairs[i+1])})
	}
	return record
}

func (c *choosy) awaitCount(want int, condition string) {
	c.t.Helper()
	testkit.AwaitQuery(c.t, c.db, want, patience, 20*time.Millisecond, "select count(*) from millrace.inbox where "+condition)
}

func TestOtherTypesShareStatementsAndKeysKeepTheirOrder(t *testing.T) {
	t.Parallel()
	park := &middleware.Park{For: time.Hour}
	for name, config := range map[string]handlers.ConsumerConfig{
		"default": {}, "Parallelism": {Parallelism: 4}, "Batch": {Batch: 8},
		"NoTransaction": {NoTransaction: true}, "NoTransaction alone": {NoTransaction: true, Parallelism: 1},
		"NoTransaction with Park": {NoTransaction: true, Parallelism: 4, Park: park},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newChoosyOnKafka(t, 2)
			c.db.SetMaxOpenConns(4)
			var records []*kgo.Record
			for n := range 630 {
				records = append(records, c.plainRecord(n, map[bool]string{true: "Paid", false: "Viewed"}[n%30 == 29]))
			}
			testkit.Produce(t, records...)
			var mu sync.Mutex
			var failed atomic.Bool
			handled := map[int][]int{}
			config.Types = []string{"Paid"}
			c.subscribe(config, func(msg *message.Message) error {
				n, err := strconv.Atoi(string(msg.Payload))
				if n == 569 && !failed.Swap(true) {
					return event.RetryAfter(errors.New("not yet"), 100*time.Millisecond)
				}
				mu.Lock()
				defer mu.Unlock()
				handled[n%7] = append(handled[n%7], n)
				return err
			})
			c.awaitCount(630, "state = 'done'")
			c.awaitCount(609, "skip = 'open' and unrouted_type = 'Viewed'")
			mu.Lock()
			defer mu.Unlock()
			for n := 29; n < 210; n += 30 {
				require.Equal(testkit.Promise(t), []int{n, n + 210, n + 420}, handled[n%7])
			}
			require.Less(t, testkit.Scan[int](t, c.db, "select count(distinct xmin::text) from millrace.inbox where skip = 'open'"), 200)
		})
	}
}

// The second process reads the topic again from its start, as after a switch that has not committed every offset.
func TestASwitchOfTheModeSkipsNoEventTwice(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, config handlers.ConsumerConfig) {
		c := newChoosyOnKafka(t, 1)
		testkit.Produce(t, c.plainRecord(0, "Viewed"), c.plainRecord(1, "OrderPaid"), c.plainRecord(2, "Viewed"))
		stop := c.subscribe(config, acceptAll)
		c.awaitCount(3, "state = 'done'")
		stop()
		require.NoError(t, c.p.Close())
		testkit.Commit(t, c.name, c.topic, 0)
		testkit.Exec(t, c.db, "delete from millrace.inbox_offset")

		var duplicates atomic.Int32
		next := &choosy{team: newTeamOn(t, c.db, pipeline.Config{
			Brokers: testkit.Kafka(t), ConsumeOnly: true, OnDuplicate: func(string, *message.Message) { duplicates.Add(1) },
		})}
		next.name, next.topic, config.NoTransaction = c.name, c.topic, !config.NoTransaction
		next.subscribe(config, acceptAll)
		testkit.EventuallyEqual(t, 3, duplicates.Load, patience, 20*time.Millisecond)
		c.awaitCount(3, "true")
	})
}

func TestWithoutATransactionASkipHidesNoEventWithItsID(t *testing.T) {
	t.Parallel()
	c := newChoosyOnKafka(t, 1)
	testkit.Produce(t, c.plainRecord(0, "Viewed", event.IDKey, "a"), c.plainRecord(1, "Paid", event.IDKey, "a"), c.plainRecord(2, "Viewed", event.IDKey, "a"))
	c.subscribe(handlers.ConsumerConfig{NoTransaction: true, Types: []string{"Paid"}}, acceptAll)
	c.awaitCount(3, "state = 'done'")
	c.awaitCount(2, "skip = 'open'")
	require.Equal(testkit.Promise(t), []string{"1"}, c.reached())
}

func TestTheOriginalOfASkippedPoisonCopyIsADuplicate(t *testing.T) {
	t.Parallel()
	c := newChoosyOnKafka(t, 1)
	orders, config := c.topic, handlers.ConsumerConfig{Types: []string{"Paid"}}
	original := c.plainRecord(0, "Viewed")
	c.subscribe(config, acceptAll)
	c.topic = testkit.Topic(t, 1)
	c.subscribe(config, acceptAll)
	testkit.Produce(t, c.plainRecord(0, "Viewed", "topic_poisoned", orders, "reason_poisoned", "broken", "handler_poisoned", "other"))
	c.awaitCount(1, "skip = 'open'")
	testkit.Produce(t, original)
	c.await(c.metrics, `millrace_consumer_duplicates_total{consumer="`+c.name+`"} 1`)
	c.awaitCount(1, "true")
	require.Empty(t, c.reached())
}

func TestTypesWorkOnAnyWatermillSubscriber(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, config handlers.ConsumerConfig) {
		c := &choosy{team: &team{t: t, db: testkit.Migrated(t)}}
		broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true, BlockPublishUntilSubscriberAck: true}, nil)
		r, err := router.New(c.db, router.Config{
			ConsumeOnly: true, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return struct{ message.Subscriber }{broker}, nil },
		}, nil)
		require.NoError(t, err)
		subscriber, err := r.SubscriberWith("billing", config)
		require.NoError(t, err)
		handled := make(chan string, 3)
		own := message.NewDefaultRouter(watermill.NopLogger{})
		own.AddMiddleware(r.Middleware)
		own.AddConsumerHandler("bill", "orders", subscriber, func(msg *message.Message) error {
			handled <- msg.UUID
			return nil
		})
		testkit.Run(t, r)
		testkit.Run(t, own)
		<-own.Running()
		for i, name := range []string{"Viewed", "Viewed", "OrderPaid"} {
			msg := message.NewMessage(fmt.Sprint(i), nil)
			msg.Metadata.Set("name", name)
			require.NoError(t, broker.Publish("orders", msg))
		}
		require.Equal(t, "2", testkit.Receive(t, handled))
		c.awaitCount(2, "skip = 'open' and unrouted_type = 'Viewed' and topic = 'orders'")
		c.awaitCount(3, "state = 'done'")
	})
}
