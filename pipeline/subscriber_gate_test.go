//go:build gate

package pipeline_test

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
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
