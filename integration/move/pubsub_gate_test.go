//go:build gate

package move_test

import (
	"context"
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/tests"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

func TestWatermillsSuiteFromTheOutboxToASubscriberOnKafka(t *testing.T) {
	runWatermillsSuite(t, pipeline.Config{Brokers: testkit.Kafka(t)}, handlers.ConsumerConfig{})
}

func TestWatermillsSuiteFromTheOutboxToASubscriberOnPostgres(t *testing.T) {
	runWatermillsSuite(t, pipeline.Config{Broker: pipeline.Postgres}, handlers.ConsumerConfig{})
}

func TestWatermillsSuiteInTheAtLeastOnceModeOnKafka(t *testing.T) {
	runWatermillsSuite(t, pipeline.Config{Brokers: testkit.Kafka(t)}, handlers.ConsumerConfig{NoTransaction: true})
}

func TestWatermillsSuiteInTheAtLeastOnceModeOnPostgres(t *testing.T) {
	runWatermillsSuite(t, pipeline.Config{Broker: pipeline.Postgres}, handlers.ConsumerConfig{NoTransaction: true})
}

// runWatermillsSuite has one relay, and a pipeline for each subscriber, as the replicas of a service have. With NoTransaction, the
// messages come straight from Publisher, without keys and on one partition.
func runWatermillsSuite(t *testing.T, config pipeline.Config, own handlers.ConsumerConfig) {
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(40)
	db.SetMaxIdleConns(40)
	config.CloseTimeout = 500 * time.Millisecond // the suite closes subscribers while it holds a message
	open := func(t *testing.T, config pipeline.Config) *pipeline.Pipeline {
		p, err := pipeline.New(db, config, watermill.NopLogger{})
		require.NoError(t, err)
		return p
	}
	relay := open(t, config)
	testkit.Run(t, relay)
	publisher, partitions := relay.Publisher(), 1
	if !own.NoTransaction {
		oneKey := func(string, *message.Message) (string, error) { return "all", nil }
		publisher, partitions = committing{outbox.WithEventIDs(outbox.WithKeys(relay.Outbox(), oneKey)), db}, 2
	}

	config.ConsumeOnly = true
	inGroup := func(t *testing.T, group string) (message.Publisher, message.Subscriber) {
		p := open(t, config)
		subscriber, err := p.SubscriberWith(group, own)
		require.NoError(t, err)
		testkit.Run(t, p)
		return publisher, initializing{subscriber, t, config.Brokers, partitions}
	}
	tests.TestPubSub(t, tests.Features{ConsumerGroups: true, GuaranteedOrder: true, Persistent: true, ForceShort: true},
		func(t *testing.T) (message.Publisher, message.Subscriber) {
			return inGroup(t, "group-"+header.Digest(t.Name()))
		}, inGroup)
}

// committing publishes each call in a transaction of its own.
type committing struct {
	message.Publisher
	db *sql.DB
}

func (c committing) Publish(topic string, messages ...*message.Message) error {
	return outbox.JoinTx(context.Background(), c.db, func(ctx context.Context, _ *sql.Tx) error {
		bound := make([]*message.Message, len(messages))
		for i, msg := range messages {
			bound[i] = msg.Copy()
			bound[i].SetContext(ctx)
		}
		return c.Publisher.Publish(topic, bound...)
	})
}

// initializing creates the suite's topics in Kafka.
type initializing struct {
	message.Subscriber
	t          *testing.T
	brokers    []string
	partitions int
}

func (s initializing) SubscribeInitialize(topic string) error {
	if _, made := madeTopics.LoadOrStore(topic, true); !made && s.brokers != nil {
		testkit.MakeTopic(s.t, s.brokers, topic, s.partitions)
	}
	return nil
}

var madeTopics sync.Map
