package metrics_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/metrics"
)

func subscriberCollector(t *testing.T, config metrics.SubscriberConfig) (*metrics.SubscriberCollector, *shown) {
	t.Helper()
	c, err := metrics.NewSubscriberCollector(config)
	require.NoError(t, err)
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c)
	return c, &shown{t, registry}
}

func answering(stats ...kafka.PartitionStats) func(context.Context) ([]kafka.PartitionStats, error) {
	return func(context.Context) ([]kafka.PartitionStats, error) { return stats, nil }
}

func TestARereadAndAForeignOffsetAreShown(t *testing.T) {
	c, s := subscriberCollector(t, metrics.SubscriberConfig{})
	require.NoError(t, c.Add("mails", answering(kafka.PartitionStats{Topic: "orders", Reread: 50}, kafka.PartitionStats{Topic: "orders", Partition: 1, Foreign: true})))
	require.Subset(t, s.values(), map[string]float64{
		"consumer_reread_records{consumer=mails,partition=0,topic=orders}": 50, "consumer_foreign_offset{consumer=mails,partition=1,topic=orders}": 1,
	})
}

func TestLagIsShownByConsumerTopicAndPartition(t *testing.T) {
	c, s := subscriberCollector(t, metrics.SubscriberConfig{MaxPartitions: 2})
	require.NoError(t, c.Add("mails", answering(
		kafka.PartitionStats{Topic: "orders", Partition: 0, Partitions: 2, Lag: 5, InFlight: 3, InFlightBytes: 30, OldestUnfinished: time.Minute},
		kafka.PartitionStats{Topic: "orders", Partition: 1, Partitions: 2},
	)))
	// Too many partitions to name each.
	require.NoError(t, c.Add("bills", answering(
		kafka.PartitionStats{Topic: "clicks", Partition: 0, Partitions: 3, Lag: 5, InFlight: 1, InFlightBytes: 10, OldestUnfinished: time.Minute},
		kafka.PartitionStats{Topic: "clicks", Partition: 2, Partitions: 3, Lag: 7, InFlight: 1, InFlightBytes: 10, OldestUnfinished: time.Second},
	)))
	require.NoError(t, c.Add("away", func(context.Context) ([]kafka.PartitionStats, error) { return nil, errors.New("no brokers") }))
	require.Error(t, c.Add("", answering()))
	require.Error(t, c.Add("x", nil))
	require.Equal(t, map[string]float64{
		"consumer_measured{consumer=away}": 0, "consumer_measured{consumer=bills}": 1, "consumer_measured{consumer=mails}": 1,
		"consumer_stalled_seconds{consumer=bills,partition=all,topic=clicks}": 0,
		"consumer_stalled_seconds{consumer=mails,partition=0,topic=orders}":   0,
		"consumer_stalled_seconds{consumer=mails,partition=1,topic=orders}":   0,

		"consumer_lag{consumer=mails,partition=0,topic=orders}": 5, "consumer_oldest_unfinished_seconds{consumer=mails,partition=0,topic=orders}": 60,
		"consumer_in_flight{consumer=mails,partition=0,topic=orders}": 3, "consumer_in_flight_bytes{consumer=mails,partition=0,topic=orders}": 30,
		"consumer_lag{consumer=mails,partition=1,topic=orders}": 0, "consumer_oldest_unfinished_seconds{consumer=mails,partition=1,topic=orders}": 0,
		"consumer_in_flight{consumer=mails,partition=1,topic=orders}": 0, "consumer_in_flight_bytes{consumer=mails,partition=1,topic=orders}": 0,
		"consumer_longest_wait_seconds{consumer=bills,place=memory,topic=clicks}": 60, "consumer_longest_wait_seconds{consumer=mails,place=memory,topic=orders}": 60,
		"consumer_lag{consumer=bills,partition=all,topic=clicks}": 12, "consumer_oldest_unfinished_seconds{consumer=bills,partition=all,topic=clicks}": 60,
		"consumer_in_flight{consumer=bills,partition=all,topic=clicks}": 2, "consumer_in_flight_bytes{consumer=bills,partition=all,topic=clicks}": 20,
	}, s.values())
}

func TestTheWaitToJoinAGroupIsShown(t *testing.T) {
	c, s := subscriberCollector(t, metrics.SubscriberConfig{})
	require.NoError(t, c.Add("mails", func(ctx context.Context) ([]kafka.PartitionStats, error) {
		for _, w := range []transport.JoinWait{{Topic: "orders", Lasted: time.Minute}, {Topic: "orders"}, {Topic: "clicks"}} {
			transport.ReportJoin(ctx, w)
		}
		return nil, nil
	}))
	require.Equal(t, map[string]float64{
		"consumer_measured{consumer=mails}":                     1,
		"consumer_joining_seconds{consumer=mails,topic=orders}": 60, "consumer_joining_seconds{consumer=mails,topic=clicks}": 0,
	}, s.values())
}

func TestLostRecordsAreShown(t *testing.T) {
	c, s := subscriberCollector(t, metrics.SubscriberConfig{MaxPartitions: 2})
	c.Lost("mails", kafka.Lost{Topic: "orders", Partition: 1, From: 5, To: 10})
	c.Lost("mails", kafka.Lost{Topic: "orders", Partition: 1, From: 20, To: 21})
	c.Lost("mails", kafka.Lost{Topic: "orders", Partition: 2, From: 0, To: 2})
	c.Lost("mails", kafka.Lost{Topic: "orders", Partition: 3, From: 0, To: 2})
	require.Equal(t, map[string]float64{
		"consumer_lost_records_total{consumer=mails,partition=1,topic=orders}":   6,
		"consumer_lost_from_offset{consumer=mails,partition=1,topic=orders}":     20,
		"consumer_lost_to_offset{consumer=mails,partition=1,topic=orders}":       21,
		"consumer_lost_records_total{consumer=mails,partition=all,topic=orders}": 4,
	}, s.values())
}

func TestASlowBrokerDelaysNoOtherConsumer(t *testing.T) {
	c, s := subscriberCollector(t, metrics.SubscriberConfig{Timeout: 50 * time.Millisecond})
	for _, consumer := range []string{"a", "b"} {
		require.NoError(t, c.Add(consumer, func(ctx context.Context) ([]kafka.PartitionStats, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}))
	}
	require.NoError(t, c.Add("c", answering(kafka.PartitionStats{Topic: "orders", Partitions: 1, Lag: 1})))
	require.Contains(t, s.values(), "consumer_lag{consumer=c,partition=0,topic=orders}")
}

// The collector accepts a real subscriber's statistics unchanged.
func TestASubscriberIsShown(t *testing.T) {
	topic := testkit.Topic(t, 2)
	subscriber, err := kafka.NewSubscriber(kafka.SubscriberConfig{
		Connection: kafka.Connection{Brokers: testkit.Kafka(t)}, ConsumerGroup: testkit.Group(t),
	}, nil)
	require.NoError(t, err)
	_, err = subscriber.Subscribe(t.Context(), topic)
	require.NoError(t, err)
	c, s := subscriberCollector(t, metrics.SubscriberConfig{})
	require.NoError(t, c.Add("mails", subscriber.Stats))
	s.become(map[string]float64{
		"consumer_lag{consumer=mails,partition=0,topic=" + topic + "}": 0, "consumer_lag{consumer=mails,partition=1,topic=" + topic + "}": 0,
	})
	require.NoError(t, subscriber.Close())
}

func TestAPartitionThatStandsStillIsToldFromOneThatCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		collector, err := metrics.NewSubscriberCollector(metrics.SubscriberConfig{})
		require.NoError(t, err)
		var handled int64
		away := false
		require.NoError(t, collector.Add("c", func(context.Context) ([]kafka.PartitionStats, error) {
			if away {
				return nil, errAway
			}
			handled++
			return []kafka.PartitionStats{
				{Topic: "stands", Handled: 7, Lag: 1}, {Topic: "idle", Handled: 7}, {Topic: "moves", Handled: handled, Lag: 9, OldestUnfinished: time.Hour},
			}, nil
		}))
		s := &shown{t, prometheus.NewPedanticRegistry()}
		s.registry.MustRegister(collector)
		require.InDelta(t, 1, s.values()["consumer_measured{consumer=c}"], 0)
		away = true
		require.Equal(t, map[string]float64{"consumer_measured{consumer=c}": 0}, s.values())
		away = false
		<-time.After(time.Minute)
		require.Subset(t, s.values(), map[string]float64{
			"consumer_stalled_seconds{consumer=c,partition=0,topic=stands}": 60,
			"consumer_stalled_seconds{consumer=c,partition=0,topic=idle}":   0,
			"consumer_stalled_seconds{consumer=c,partition=0,topic=moves}":  0,
		})
	})
}
