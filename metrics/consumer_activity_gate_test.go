//go:build gate

package metrics_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/metrics"
	"github.com/millrace-go/millrace/router"
)

func TestAnOpenBreakerIsShownUntilACallSucceeds(t *testing.T) {
	t.Parallel()
	db, source := testkit.Migrated(t), gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	r, err := router.New(db, router.Config{ConsumeOnly: true, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return source, nil }}, nil)
	require.NoError(t, err)
	var up atomic.Bool
	require.NoError(t, r.Consume("billing", handlers.ConsumerConfig{RateLimit: handlers.RateLimit{Events: 105}},
		handlers.Call(handlers.Event[int]{Topic: "orders", Type: "placed"}, "charge", func(context.Context, string, int) (int, error) {
			if up.Load() {
				return 0, nil
			}
			return 0, errors.New("the bank is down")
		}, nil)))
	collector, registry := metrics.NewConsumerCollector(), prometheus.NewPedanticRegistry()
	registry.MustRegister(collector)
	require.NoError(t, r.Observe(collector))
	for range 7 {
		require.NoError(t, source.Publish("orders", event.New("placed", []byte("1"))))
	}
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, <-ended) })
	for _, want := range []float64{1, 0} {
		require.Eventually(t, func() bool {
			families, err := registry.Gather()
			for _, family := range families {
				if err == nil && family.GetName() == "millrace_consumer_breaker_open" {
					return family.GetMetric()[0].GetGauge().GetValue() == want
				}
			}
			return false
		}, time.Minute, 10*time.Millisecond)
		up.Store(true)
	}
	require.Equal(t, "00:00:00.01", testkit.Scan[string](t, db, "select last_gap::text from millrace.inbox_rate"), "the console reads this")
}

func TestAConsumersCountersBeginAtZero(t *testing.T) {
	t.Parallel()
	source := gochannel.NewGoChannel(gochannel.Config{}, nil)
	config := router.Config{ConsumeOnly: true, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return source, nil }}
	r, err := router.New(testkit.Migrated(t), config, nil)
	require.NoError(t, err)
	placed := handlers.Event[int]{Topic: "orders", Type: "placed"}
	require.NoError(t, r.Consume("billing", handlers.ConsumerConfig{}, placed.On(func(context.Context, *sql.Tx, int) error { return nil })))
	collector, registry := metrics.NewConsumerCollector(), prometheus.NewPedanticRegistry()
	registry.MustRegister(collector)
	require.NoError(t, r.Observe(collector))
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, <-ended) })
	<-r.Running()

	require.Subset(t, (&shown{t, registry}).values(), map[string]float64{
		"consumer_applied_total{consumer=billing}":                                0,
		"consumer_duplicates_total{consumer=billing}":                             0,
		"consumer_payload_mismatches_total{consumer=billing}":                     0,
		"consumer_retries_total{consumer=billing,error_class=transient}":          0,
		"consumer_ended_total{consumer=billing,error_class=timeout,state=parked}": 0,
		"consumer_ended_total{consumer=billing,error_class=permanent,state=dead}": 0,
	})
}
