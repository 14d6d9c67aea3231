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
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// batching returns the settings of a consumer with batches, whose slow start begins with the given number of places.
func (s *scene) batching(places int) delivery.Config {
	s.db.SetMaxOpenConns(places)
	s.start(placed)
	config := s.config
	config.Routes, config.Permits, config.Effect.Batch, config.Effect.OnApplied = nil, nil, 2, nil
	return config
}

// recordAt returns an event without a key, delivered from the given offset.
func recordAt(ctx context.Context, id string, offset int) *message.Message {
	msg := record(ctx, id, "")
	msg.SetContext(event.ContextWithDelivery(ctx, event.Delivery{Topic: topic, Offset: int64(offset)}))
	return msg
}

func TestAPauseHoldsEventsThatWaitForTheSlowStart(t *testing.T) {
	t.Parallel()
	const places, events = 16, 24
	s := newScene(t)
	config := s.batching(places)
	var begun atomic.Int32
	release := make(chan struct{})
	consumer, err := delivery.NewConsumer(config, func(*message.Message) ([]*message.Message, error) {
		begun.Add(1)
		<-release
		return nil, nil
	}, false)
	require.NoError(t, err)
	answers := make(chan answer, events)
	for n := range events {
		msg := recordAt(t.Context(), fmt.Sprint("e", n), n)
		go func() { answers <- answerOf(consumer, msg) }()
	}
	require.Eventually(t, func() bool { return begun.Load() > 0 }, time.Minute, time.Millisecond)

	pauses, later := pause.Of(s.db, ""), time.Now().Add(time.Hour) // no reading of the table replaces a later one
	pauses.Note([]string{consumerName}, later)
	close(release)
	require.Equal(t, ack, testkit.Receive(t, answers))
	testkit.Never(t, func() bool { return 1+len(answers) > places }, 500*time.Millisecond, time.Millisecond)

	pauses.Note(nil, later)
	for range events - 1 {
		require.Equal(t, ack, testkit.Receive(t, answers))
	}
}

func TestEventsThatWaitForARetryStopNoOthersInTheSlowStart(t *testing.T) {
	t.Parallel()
	const places, failing = 16, 24
	s := newScene(t)
	config := s.batching(places)
	var waiting atomic.Int32
	config.Retry = delivery.Retry{
		MaxRetries: 1, InitialInterval: time.Hour, MaxInterval: time.Hour, OnRetryHook: func(int, time.Duration) { waiting.Add(1) },
	}
	consumer, err := delivery.NewConsumer(config, func(msg *message.Message) ([]*message.Message, error) {
		if msg.UUID == "healthy" {
			return nil, nil
		}
		return nil, errors.New("out of stock")
	}, false)
	require.NoError(t, err)
	var deliveries sync.WaitGroup
	defer deliveries.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	answers := make(chan answer, failing+1)
	deliver := func(id string, offset int) {
		msg := recordAt(ctx, id, offset)
		deliveries.Go(func() { answers <- answerOf(consumer, msg) })
	}
	for n := range failing {
		deliver(fmt.Sprint("e", n), n)
	}
	require.Eventually(t, func() bool { return waiting.Load() >= places }, time.Minute, time.Millisecond)

	deliver("healthy", failing)
	require.Equal(t, ack, testkit.Receive(t, answers))
}
