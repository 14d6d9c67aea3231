package pipeline_test

import (
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// returning starts a handler with that publisher, which returns a message for each event, and counts its runs.
func (m *team) returning(publisher message.Publisher) (runs *atomic.Int32) {
	runs = new(atomic.Int32)
	subscriber, err := m.p.Subscriber(m.name)
	require.NoError(m.t, err)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddMiddleware(m.p.Middleware)
	router.AddHandler("bill", m.topic, subscriber, "invoices", publisher, func(*message.Message) ([]*message.Message, error) {
		runs.Add(1)
		return []*message.Message{message.NewMessage("invoice", []byte("secret"))}, nil
	})
	runtime.GC() // the publisher's name must outlast a collection
	testkit.Run(m.t, router)
	return runs
}

func (m *team) invoices() int {
	return testkit.Scan[int](m.t, m.db, "select count(*) from millrace.outbox where topic = 'invoices'")
}

func stockPublisher(t *testing.T) message.Publisher {
	t.Helper()
	publisher, err := wkafka.NewPublisher(wkafka.PublisherConfig{Brokers: testkit.Kafka(t), Marshaler: wkafka.DefaultMarshaler{}}, nil)
	require.NoError(t, err)
	return publisher // the router closes it
}

func TestReturnedMessagesThatWouldMissTheirPublisherFailAfterOneRun(t *testing.T) {
	t.Parallel()
	decorated := func(m *team) message.Publisher { return replacing{m.p.Publisher(), (*message.Message).CopyWithContext} }
	for name, publisher := range map[string]func(*team) message.Publisher{
		"a decorator":            decorated,
		"a decorator with keys":  func(m *team) message.Publisher { return outbox.WithKeys(decorated(m), oneKey) },
		"a GoChannel":            func(*team) message.Publisher { return gochannel.NewGoChannel(gochannel.Config{}, nil) },
		"Kafka, which is unused": func(m *team) message.Publisher { return stockPublisher(m.t) },
		"another pipeline with keys": func(m *team) message.Publisher {
			return outbox.WithKeys(idle(m.t, testkit.Migrated(m.t), pipeline.Config{Broker: pipeline.Postgres}).Publisher(), oneKey)
		},
		"another pipeline": func(m *team) message.Publisher {
			return idle(m.t, testkit.Migrated(m.t), pipeline.Config{Broker: pipeline.Postgres}).Outbox()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTeam(t)
			runs := m.returning(publisher(m))
			m.write("a")
			testkit.Eventually(t, func() bool { return m.rows() != "" }, patience, 20*time.Millisecond)
			require.Zero(testkit.Promise(t), m.invoices())
			require.Equal(t, "a parked", m.rows())
			require.Contains(t, testkit.Scan[string](t, m.db, "select last_error from millrace.inbox"), "would miss the handler's publisher")
			require.EqualValues(t, 1, runs.Load())
		})
	}
}

// Watermill's metrics have the name as the label publisher_name.
func TestAPublishersNameIsThatOfItsType(t *testing.T) {
	t.Parallel()
	p := idle(t, testkit.Migrated(t), pipeline.Config{Broker: pipeline.Postgres})
	for name, publisher := range map[string]message.Publisher{
		"publishing.Publisher":        p.Publisher(),
		"outbox.ContextPublisher":     p.Outbox(),
		"outbox.keyedPublisher":       outbox.WithKeys(p.Publisher(), oneKey),
		"outbox.identifyingPublisher": outbox.WithEventIDs(p.Outbox()),
	} {
		require.Equal(t, name, fmt.Sprint(publisher))
	}
}

func TestReturnedMessagesPassAnEquivalentPublisher(t *testing.T) {
	t.Parallel()
	alone, onKafka := pipeline.Config{Broker: pipeline.Postgres}, pipeline.Config{Brokers: testkit.Kafka(t)}
	for name, c := range map[string]struct {
		config    pipeline.Config
		publisher func(*team) message.Publisher
	}{
		"WithKeys":         {alone, func(m *team) message.Publisher { return outbox.WithKeys(m.p.Publisher(), oneKey) }},
		"WithEventIDs":     {alone, func(m *team) message.Publisher { return outbox.WithEventIDs(m.p.Outbox()) }},
		"watermill-kafka":  {onKafka, func(m *team) message.Publisher { return stockPublisher(m.t) }},
		"another pipeline": {onKafka, func(m *team) message.Publisher { return idle(m.t, testkit.Migrated(m.t), onKafka).Publisher() }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTeamOn(t, testkit.Migrated(t), c.config)
			m.name, m.topic = testkit.Group(t), testkit.Topic(t, 1)
			m.returning(c.publisher(m))
			m.write("a")
			m.await(m.rows, "a done")
			require.Equal(t, 1, m.invoices())
		})
	}
}
