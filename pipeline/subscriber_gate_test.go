//go:build gate

package pipeline_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// holding returns a handler that stays in the event "a" until release is called.
func holding() (handler message.NoPublishHandlerFunc, entered chan bool, release func()) {
	entered, released := make(chan bool, 1), make(chan struct{})
	return func(msg *message.Message) error {
		if msg.UUID == "a" {
			entered <- true
			<-released
		}
		return nil
	}, entered, sync.OnceFunc(func() { close(released) })
}

func TestASubscriberKeepsEachPartitionInOrderUnlessParallelismIsSet(t *testing.T) {
	t.Parallel()
	for meanwhile, parallelism := range map[string]int{"c done": 0, "b done, c done": 4} {
		t.Run(meanwhile, func(t *testing.T) {
			t.Parallel()
			config := pipeline.Config{Brokers: testkit.Kafka(t), ConsumeOnly: true, Subscriber: kafka.SubscriberConfig{Parallelism: parallelism}}
			m := newTeamOn(t, testkit.Migrated(t), config)
			m.name, m.topic = testkit.Group(t), testkit.Topic(t, 2)
			plain := func(id string, partition int32) *kgo.Record {
				return &kgo.Record{
					Topic: m.topic, Partition: partition, Key: []byte(id), Headers: []kgo.RecordHeader{{Key: "_watermill_message_uuid", Value: []byte(id)}},
				}
			}
			client := testkit.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
			require.NoError(t, client.ProduceSync(t.Context(), plain("a", 0), plain("b", 0)).FirstErr())
			handler, entered, release := holding()
			defer release()
			m.run(handler, m.chain()...)
			testkit.Receive(t, entered)
			require.NoError(t, client.ProduceSync(t.Context(), plain("c", 1)).FirstErr())
			m.await(m.rows, meanwhile)
			require.Equal(testkit.Promise(t), meanwhile, m.rows())
			release()
			m.await(m.rows, "a done, b done, c done")
		})
	}
}

func TestASubscriberKeepsItsTopicWhileAHandlerRuns(t *testing.T) {
	t.Parallel()
	m := newTeamOn(t, testkit.Migrated(t), pipeline.Config{Broker: pipeline.Postgres, Subscriber: kafka.SubscriberConfig{Parallelism: 4}})
	handler, entered, release := holding()
	defer release()
	router := m.router(handler, m.chain()...)
	testkit.Run(t, router)
	m.write("a")
	testkit.Receive(t, entered)
	closed := make(chan error, 1)
	go func() { closed <- router.Close() }()
	free := func() bool {
		return testkit.Scan[bool](t, m.db, "select lease_until <= clock_timestamp() from millrace.inbox_cursor")
	}
	testkit.Never(t, free, 2*time.Second, 50*time.Millisecond)
	release()
	require.NoError(t, testkit.Receive(t, closed))
	require.True(t, free())
}

func TestAChainsOverdueHandlerIsShown(t *testing.T) {
	t.Parallel()
	m, released := newTeam(t), make(chan struct{})
	defer close(released)
	m.run(func(*message.Message) error {
		<-released
		return nil
	}, middleware.Dedup{DB: m.db, HandlerTimeout: 500 * time.Millisecond}.Middleware)
	m.write("a")
	m.await(m.metrics, `millrace_consumer_overdue_handlers{consumer="billing"} 1`)
}

func TestReadinessIgnoresTheBrokerOfASubscriber(t *testing.T) {
	t.Parallel()
	broker := testkit.StartKafka(t)
	m := newTeamOn(t, testkit.Migrated(t), pipeline.Config{Brokers: broker.Brokers()})
	m.topic = testkit.TopicOn(t, broker.Brokers(), 1)
	stop := m.run(nothing, m.chain()...)
	m.write("a")
	m.await(m.rows, "a done")
	require.NoError(t, broker.Stop())
	m.await(func() string { return fmt.Sprint(m.p.Health(t.Context())) }, "consumer billing: kafka: reading")
	ready := m.get("/readyz")
	require.Equal(t, http.StatusOK, ready.Code, ready.Body.String())
	testkit.RestartKafka(t, broker) // so that the consumer can leave its group
	stop()
}

// countedConn counts round trips, because pgx writes once for each.
type countedConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// Polls and heartbeats share the pool, so the test compares the median of the round trips between two events.
func TestAnEventOfASubscriberTakesNoMoreRoundTripsThanUnderConsume(t *testing.T) {
	t.Parallel()
	const events = 100
	direct, dsn := testkit.MigratedDatabase(t)
	writer, ids := newTeamOn(t, direct, pipeline.Config{Broker: pipeline.Postgres}), make([]string, events)
	for i := range ids {
		ids[i] = fmt.Sprint(i)
	}
	writer.write(ids...)

	poolConfig, err := pgxpool.ParseConfig(dsn)
	require.NoError(t, err)
	var trips atomic.Int64
	poolConfig.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return countedConn{conn, &trips}, err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), poolConfig)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	db, counts := pgxtx.OpenDB(pool), make(chan int64, events)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	config := pipeline.Config{Broker: pipeline.Postgres, ConsumeOnly: true, OnApplied: func(string, *message.Message) { counts <- trips.Swap(0) }}
	median := func(stop func()) int64 {
		defer stop()
		all := make([]int64, events)
		for i := range all {
			all[i] = testkit.Receive(t, counts)
		}
		slices.Sort(all)
		return all[events/2]
	}

	p, err := pipeline.New(db, config, nil)
	require.NoError(t, err)
	require.NoError(t, p.Consume("shipping", handlers.ConsumerConfig{}, handlers.Route{Topic: writer.topic, Handler: nothing}))
	consume := median(testkit.Run(t, p))
	m := newTeamOn(t, db, config)
	for name, chain := range map[string][]message.HandlerMiddleware{"chain": m.chain(), "Middleware": {m.p.Middleware}} {
		m.name = name
		subscriber := median(m.run(nothing, chain...))
		t.Logf("round trips: %d under Consume, %d under %s", consume, subscriber, name)
		require.Positive(t, subscriber)
		require.LessOrEqual(t, subscriber, consume)
	}
}
