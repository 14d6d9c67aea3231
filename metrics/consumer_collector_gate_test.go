//go:build gate

package metrics_test

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/metrics"
)

// The age of an effect includes the time that the event was parked. Replays are excluded, because waiting for an operator says
// nothing about the consumer.
func TestTheAgeOfAnEffectCountsRoundsAndNoReplays(t *testing.T) {
	db := testkit.Migrated(t)
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	parked := inbox.Event{
		Consumer: "mails", ID: "parked", HasDelivery: true, Delivery: event.Delivery{Topic: "orders", Timestamp: time.Now().Add(-time.Minute)},
	}
	_, err = store.Park(t.Context(), parked, inbox.Death{}, 0, inbox.Block)
	require.NoError(t, err)
	dead := parked
	dead.ID = "dead"
	_, err = store.Bury(t.Context(), dead, inbox.Death{}, nil)
	require.NoError(t, err)
	require.NoError(t, store.Replay(t.Context(), "mails", "dead", inbox.By{Actor: "test", Reason: "test"}))

	subscriber, err := inbox.NewSubscriber(db, inbox.SubscriberConfig{Consumer: "mails", CloseTimeout: time.Millisecond}, nil)
	require.NoError(t, err)
	defer subscriber.Close()
	messages, err := subscriber.Subscribe(t.Context(), "orders")
	require.NoError(t, err)
	c := metrics.NewConsumerCollector()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c)
	for range 2 {
		c.Applied("mails", <-messages)
	}
	values := (&shown{t, registry}).values()
	require.InDelta(t, 2, values["consumer_applied_total{consumer=mails}"], 0)
	require.InDelta(t, 1, values["consumer_published_to_effect_seconds{consumer=mails}_count"], 0)
	require.InDelta(t, 60, values["consumer_published_to_effect_seconds{consumer=mails}_sum"], 10)
}
