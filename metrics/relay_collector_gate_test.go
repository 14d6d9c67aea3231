//go:build gate

package metrics_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestATopicThatTakesNothingIsHeldAndNamed(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.set(func(topic, _ string) error {
		if topic == "absent" {
			return errNoTopic
		}
		return nil
	})
	s := r.relay(outbox.SubscriberConfig{}, nil)
	r.commit("absent", events("a")...)
	s.rise("relay_unavailable_total", "relay_held_topics", "outbox_topic_held_seconds{reason=unavailable,topic=absent}")
	s.become(map[string]float64{"outbox_held_topics": 1, "outbox_pending": 1, "relay_unknown_outcomes_total": 0})
	r.set(nil)
	s.become(map[string]float64{"outbox_held_topics": 0, "relay_held_topics": 0, "relay_sent_total": 1})
	require.NotContains(t, s.values(), "outbox_topic_held_seconds{reason=unavailable,topic=absent}")
}

func TestScheduledEventsAreCountedAndAreNoLatency(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.relay(outbox.SubscriberConfig{}, nil)
	msg := events("later")[0]
	msg.Metadata[event.DeliverAtKey] = time.Now().Add(2 * time.Second).Format(time.RFC3339Nano)
	r.commit("orders", msg)
	s.become(map[string]float64{"relay_parked_total{state=scheduled}": 1, "outbox_parked{state=scheduled}": 1, "outbox_pending": 0})
	s.become(map[string]float64{
		"relay_sent_total": 1, "outbox_parked{state=scheduled}": 0, "outbox_oldest_parked_seconds{state=scheduled}": 0,
		"relay_commit_to_published_seconds_count": 0,
	})
}

func TestSweptEventsAreCounted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.relay(outbox.SubscriberConfig{SweepInterval: 20 * time.Millisecond}, nil)
	r.commit("orders", events("first")...)
	s.become(map[string]float64{"relay_sent_total": 1})
	tx, err := r.db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, tx, `insert into millrace.outbox (event_id, topic, partition_key, xid)
		select 'forged-' || n, 'orders', 'key-' || n, '9000000000'::xid8 from generate_series(1, 300) n`)
	r.execute(`insert into millrace.outbox (event_id, topic, partition_key) select 'e-' || n, 'orders', 'key-' || n from generate_series(1, 300) n`)
	s.become(map[string]float64{"relay_sent_total": 301})
	require.NoError(t, tx.Commit())
	s.become(map[string]float64{"relay_sent_total": 601})
	s.rise("relay_swept_total")
}
