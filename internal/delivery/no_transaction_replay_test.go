package delivery_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/stopsignal"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// replayed makes e1 a dead letter, and replays it.
func (w *withoutTx) replayed() *message.Message {
	w.t.Helper()
	store, err := inbox.NewStore(w.db, inbox.Config{})
	require.NoError(w.t, err)
	dead := inbox.Event{Consumer: consumerName, ID: "e1", Payload: []byte("{}"), Delivery: event.Delivery{Topic: topic, Key: []byte("order-1")}, HasDelivery: true}
	_, err = store.Bury(w.t.Context(), dead, inbox.Death{Class: inbox.ClassPermanent, FirstError: "a bug", LastError: "a bug"}, nil)
	require.NoError(w.t, err)
	require.NoError(w.t, store.Replay(w.t.Context(), consumerName, "e1", inbox.By{Actor: "ann", Reason: "mended"}))
	return w.nextRound()
}

func TestWithoutParkAnEventWaitsForAReplayInItsPartition(t *testing.T) {
	t.Parallel()
	for want, router := range map[string]func(*message.Message){"e1 done, e2 done": acking, "e1 dead, e2 done": nacking} {
		w := newWatched(t)
		replay, later := w.replayed(), *w.withoutTx
		answered := make(chan answer, 1)
		go func() { answered <- later.deliver(record(t.Context(), "e2", "{}"), acking) }()
		require.Eventually(t, func() bool {
			const asked = "select exists (select from pg_stat_activity where datname = current_database() and query like '-- Says whether the first waiting%')"
			return len(answered) > 0 || testkit.Scan[bool](t, w.db, asked)
		}, time.Minute, time.Millisecond)
		require.Empty(testkit.Promise(t), answered, "later events would overtake it")

		require.Equal(t, ack, w.deliver(replay, router))
		require.Equal(t, ack, testkit.Receive(t, answered))
		require.Equal(testkit.Promise(t), want, w.rows())
	}
}

func TestWithoutParkAStopFailsNoReplay(t *testing.T) {
	t.Parallel()
	w, stopping := newWatched(t), make(chan struct{})
	replay := w.replayed()
	replay.SetContext(stopsignal.With(replay.Context(), stopping))
	require.Equal(t, nack, w.deliver(replay, func(sent *message.Message) {
		close(stopping)
		sent.Nack()
	}))
	require.Equal(testkit.Promise(t), "e1 parked", w.rows())
}

func TestWithParkAnEventIsStoredBehindAReplay(t *testing.T) {
	t.Parallel()
	w := newWithoutTx(t)
	w.replayed()
	require.Equal(t, ack, w.deliver(record(t.Context(), "e2", "{}"), acking))
	require.Equal(t, "e1 parked, e2 blocked", w.rows())
}
