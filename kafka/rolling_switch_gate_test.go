//go:build gate

package kafka_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/IBM/sarama"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// Two watermill-kafka members are replaced one by one while messages arrive. Then one returns, as in a rollback.
func TestRollingSwitchFromStockMembersLosesNothing(t *testing.T) {
	t.Parallel()
	for _, strategy := range []sarama.BalanceStrategy{sarama.NewBalanceStrategyRange(), sarama.NewBalanceStrategyRoundRobin()} {
		t.Run(strategy.Name(), func(t *testing.T) {
			t.Parallel()
			rollingSwitch(t, strategy)
		})
	}
}

func rollingSwitch(t *testing.T, strategy sarama.BalanceStrategy) {
	const keys = 30
	topic, name, groups := newTopic(t, shared, 6, nil), group(), admin(t, shared)
	var mu sync.Mutex
	seen := map[string][]string{}
	var handlers sync.WaitGroup
	type member struct {
		message.Subscriber
		handled atomic.Int64
	}
	join := func(s message.Subscriber) *member {
		m := &member{Subscriber: s}
		messages, err := s.Subscribe(t.Context(), topic)
		require.NoError(t, err)
		handlers.Go(func() {
			for msg := range messages {
				mu.Lock()
				seen[msg.Metadata["key"]] = append(seen[msg.Metadata["key"]], string(msg.Payload))
				mu.Unlock()
				m.handled.Add(1)
				msg.Ack()
			}
		})
		return m
	}
	own := func() *member { return join(subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name})) }
	stock := func() *member {
		config := wkafka.DefaultSaramaSubscriberConfig()
		config.Version, config.Consumer.Offsets.Initial = sarama.V3_6_0_0, sarama.OffsetOldest
		config.Consumer.Group.Heartbeat.Interval = 200 * time.Millisecond
		config.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{strategy}
		s, err := wkafka.NewSubscriber(wkafka.SubscriberConfig{
			Brokers: shared.Brokers, ConsumerGroup: name, Unmarshaler: wkafka.DefaultMarshaler{},
			OverwriteSaramaConfig: config, ReconnectRetrySleep: 50 * time.Millisecond,
		}, nil)
		return join(closed(t, s, err))
	}
	p, rounds := newPublisher(t, kafka.PublisherConfig{Connection: shared}), 0
	sendUntil := func(what string, done func() bool) {
		require.Eventually(t, func() bool {
			round := make([]*message.Message, keys)
			for key := range round {
				round[key] = keyed(fmt.Sprint(key), rounds, 1)[0]
				round[key].Metadata["key"] = fmt.Sprint(key)
			}
			rounds++
			assert.NoError(t, p.Publish(topic, round...))
			return done()
		}, 90*time.Second, 50*time.Millisecond, what)
	}
	share := func(protocol string, members ...*member) {
		sendUntil(fmt.Sprint(len(members), " members on ", protocol), func() bool {
			described, err := groups.DescribeGroups(t.Context(), name)
			g := described[name]
			return err == nil && g.State == "Stable" && g.Protocol == protocol && len(g.Members) == len(members)
		})
		for _, m := range members {
			m.handled.Store(0)
			sendUntil("each member works", func() bool { return m.handled.Load() > 0 })
		}
	}

	a, b := stock(), stock()
	share(strategy.Name(), a, b)
	c := own()
	share(strategy.Name(), a, b, c)
	require.NoError(t, a.Close())
	d := own()
	share(strategy.Name(), b, c, d)
	require.NoError(t, b.Close())
	share("cooperative-sticky", c, d)
	a = stock()
	share(strategy.Name(), a, c, d)

	require.Eventually(t, func() bool {
		lags, err := groups.Lag(t.Context(), name)
		return err == nil && lags.Ok() && len(lags[name].Lag[topic]) == 6 && lags[name].Lag.Total() == 0
	}, time.Minute, 50*time.Millisecond)
	for _, m := range []*member{a, c, d} {
		require.NoError(t, m.Close())
	}
	handlers.Wait()
	repeated := 0
	for key := range keys {
		require.Equal(testkit.Promise(t), numbers(0, rounds), firsts(seen[fmt.Sprint(key)]), "key %d", key)
		repeated += len(seen[fmt.Sprint(key)]) - rounds
	}
	t.Log(rounds*keys, "messages,", repeated, "repeated")
}
