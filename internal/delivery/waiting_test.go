package delivery_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/stopsignal"
	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// batching returns the settings of a consumer with batches, on a pool with so many connections.
func (s *scene) batching(connections int) delivery.Config {
	s.db.SetMaxOpenConns(connections)
	s.start(placed)
	config := s.config
	config.Routes, config.Permits, config.Effect.Batch, config.Effect.OnApplied = nil, nil, 8, nil
	config.Settler.MaxCrashes = delivery.NoCrashLimit
	return config
}

// recordAt returns an event without a key, delivered from the given offset.
func recordAt(ctx context.Context, id string, offset int) *message.Message {
	msg := record(ctx, id, "")
	msg.SetContext(event.ContextWithDelivery(ctx, event.Delivery{Topic: topic, Offset: int64(offset)}))
	return msg
}

// handleAll delivers a record for each id at the same time, and returns their answers.
func handleAll(ctx context.Context, t *testing.T, config delivery.Config, ids []string, handler func(*message.Message) error) <-chan answer {
	t.Helper()
	consumer, err := delivery.NewConsumer(config, func(msg *message.Message) ([]*message.Message, error) { return nil, handler(msg) }, false)
	require.NoError(t, err)
	answers := make(chan answer, len(ids))
	var deliveries sync.WaitGroup
	t.Cleanup(deliveries.Wait)
	for n, id := range ids {
		deliveries.Go(func() { answers <- answerOf(consumer, recordAt(ctx, id, n)) })
	}
	return answers
}

func numbered(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint(prefix, i))
	}
	return ids
}

func TestAPauseOrAStopHoldsTheEventsThatWaitForTheirTurn(t *testing.T) {
	t.Parallel()
	for _, reason := range []string{"pause", "stop"} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			const events = 24
			s := newScene(t)
			config := s.batching(2) // one handler at a time
			stop, release := make(chan struct{}), make(chan struct{})
			var begun atomic.Int32
			answers := handleAll(stopsignal.With(t.Context(), stop), t, config, numbered("e", events), func(*message.Message) error {
				begun.Add(1)
				<-release
				return nil
			})
			require.Eventually(t, func() bool { return begun.Load() == 1 && config.Activity.Stats().Attempts == events }, time.Minute, time.Millisecond)

			if reason == "stop" {
				close(stop)
			} else {
				pause.Of(s.db, "").Note([]string{consumerName}, time.Now().Add(time.Hour)) // no reading of the table replaces a later one
			}
			close(release)
			counts := map[answer]int{}
			for range events {
				counts[testkit.Receive(t, answers)]++
			}
			require.Equal(t, map[answer]int{ack: 1, nack: events - 1}, counts)
			require.EqualValues(t, 1, begun.Load())
			require.Equal(t, 1, testkit.Scan[int](t, s.db, "select count(*) from millrace.inbox"))
		})
	}
}

func TestAHandlerHasItsWholeTimeHoweverLongItHasWaited(t *testing.T) {
	t.Parallel()
	for _, batch := range []int{0, 8} {
		const events, limit = 8, time.Minute
		s := newScene(t)
		config := s.batching(2)
		config.Effect.Batch, config.Effect.HandlerTimeout = batch, limit
		var previous atomic.Pointer[time.Time] // when the previous handler ran
		previous.Store(new(time.Now()))
		answers := handleAll(t.Context(), t, config, numbered("e", events), func(msg *message.Message) error {
			deadline, _ := msg.Context().Deadline()
			assert.GreaterOrEqual(t, deadline.Sub(*previous.Swap(new(time.Now()))), limit)
			return nil
		})
		for range events {
			require.Equal(t, ack, testkit.Receive(t, answers))
		}
	}
}

func TestHangingRetriesUnderBatchStopNoNewEvents(t *testing.T) {
	t.Parallel()
	const failing = 24
	s := newScene(t)
	config := s.batching(12)
	var retries atomic.Int32
	var retried sync.Map
	allFailed := make(chan struct{})
	config.Retry.OnRetried = func(msg *message.Message, _ string) {
		if retried.Store(msg.UUID, true); retries.Add(1) == failing {
			close(allFailed)
		}
		<-allFailed
	}
	var hanging atomic.Int32
	handleAll(t.Context(), t, config, numbered("bad", failing), func(msg *message.Message) error {
		if _, again := retried.Load(msg.UUID); again {
			hanging.Add(1)
			<-msg.Context().Done()
		}
		return errors.New("the other system fails")
	})
	require.Eventually(t, func() bool { return hanging.Load() >= 7 }, time.Minute, time.Millisecond)

	answers := handleAll(t.Context(), t, config, numbered("good", failing), func(*message.Message) error { return nil })
	for range failing {
		require.Equal(t, ack, testkit.Receive(t, answers))
	}
	require.EqualValues(t, 7, hanging.Load(), "three quarters of ten connections")
}

func TestATimeoutNamesItsSettingAndIsNeverPermanent(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	config := s.batching(4)
	config.Effect.HandlerTimeout = 50 * time.Millisecond
	answers := handleAll(t.Context(), t, config, []string{"e1"}, func(msg *message.Message) error {
		<-msg.Context().Done()
		return event.Permanent(msg.Context().Err())
	})
	require.Equal(t, ack, testkit.Receive(t, answers))
	require.Equal(t, "timeout 2", testkit.Scan[string](t, s.db, "select error_class || ' ' || attempts from millrace.inbox"))
	require.Contains(t, testkit.Scan[string](t, s.db, "select last_error from millrace.inbox"), "HandlerTimeout of 50ms")
}
