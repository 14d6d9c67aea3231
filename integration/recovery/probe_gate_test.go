//go:build gate

package recovery_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
)

// fault is a consumer on the test kit's clock. Each of its rounds has one attempt, which fails until the fault is over.
type fault struct {
	*millracetest.Kit
	t *testing.T

	over, refusesOnce atomic.Bool
	failed, handled   atomic.Int64
}

func newFault(t *testing.T) *fault {
	return &fault{t: t, Kit: millracetest.New(t, millracetest.Config{ServerURL: testkit.DSN(t)})}
}

func (f *fault) work(hopeless bool) error {
	switch {
	case hopeless:
		return errors.New("no such customer")
	case f.refusesOnce.Swap(false):
		return event.RetryAfter(errors.New("HTTP 429"), 0)
	case f.over.Load():
		f.handled.Add(1)
		return nil
	}
	f.failed.Add(1)
	return errDown
}

func (f *fault) onOwnRouter(config handlers.ConsumerConfig) {
	config.Retry = &middleware.Retry{MaxRetries: middleware.NoRetries}
	subscriber, err := f.SubscriberWith("worker", config)
	require.NoError(f.t, err)
	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(f.Middleware)
	router.AddConsumerHandler("work", "jobs", subscriber, func(msg *message.Message) error { return f.work(msg.UUID == "hopeless") })
	testkit.Run(f.t, router)
}

func (f *fault) asCall(config handlers.ConsumerConfig) {
	config.NoCircuitBreaker = true // it does not follow the kit's clock
	call := func(_ context.Context, _ string, j job) (bool, error) { return true, f.work(j.N < 0) }
	require.NoError(f.t, f.Consume("worker", config, handlers.Call(handlers.Event[job]{Topic: "jobs", Type: "queued"}, "send", call, nil)))
}

func (f *fault) asRoute(config handlers.ConsumerConfig) {
	config.Retry = &middleware.Retry{MaxRetries: middleware.NoRetries}
	handle := func(_ context.Context, _ *sql.Tx, j job) error { return f.work(j.N < 0) }
	require.NoError(f.t, f.Consume("worker", config, handlers.Event[job]{Topic: "jobs", Type: "queued"}.On(handle)))
}

func (f *fault) send(id string, n int) {
	f.Deliver("jobs", event.New("queued", fmt.Appendf(nil, `{"N": %d}`, n), event.WithID(id), event.PartitionKey(id)))
}

// age makes the fault longer, without the rounds of that time.
func (f *fault) age(interval string) {
	testkit.Exec(f.t, f.DB(), "update millrace.inbox_call set since = since - $1::interval", interval)
}

func TestParkedEventsContinueSoonAfterTheirFault(t *testing.T) {
	t.Parallel()
	const events = 6
	for name, start := range map[string]func(*fault){
		"Middleware": func(f *fault) { f.onOwnRouter(handlers.ConsumerConfig{}) },
		"at-least-once mode": func(f *fault) {
			f.onOwnRouter(handlers.ConsumerConfig{NoTransaction: true, Park: &middleware.Park{MinDelay: time.Second}})
		},
		"Call": func(f *fault) { f.asCall(handlers.ConsumerConfig{}) },
		"For":  func(f *fault) { f.asRoute(handlers.ConsumerConfig{Park: &middleware.Park{For: time.Hour}}) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFault(t)
			start(f)
			began := f.Now()
			f.send("hopeless", -1) // its error needs a probe too
			for n := range events {
				f.send(fmt.Sprint(n), n)
			}
			f.Advance(70 * time.Second)
			// The usual pauses are more than half a minute by now, and have let each event fail at most 7 times.
			require.Greater(t, f.failed.Load(), int64(7*events))
			// The kit's clock also runs by itself, so on a busy machine the fault has lasted longer.
			lasted := f.Now().Sub(began)
			require.Less(t, f.failed.Load(), 12*events+int64(lasted/time.Second))
			f.over.Store(true)
			f.Advance(lasted/16 + 2*time.Second)
			require.EqualValues(t, events, f.handled.Load())
		})
	}
}

func TestOwnDelaysAndCountedRoundsHaveNoProbe(t *testing.T) {
	t.Parallel()
	for name, park := range map[string]middleware.Park{"MaxRounds": {MaxRounds: 400}, "MaxDelay": {MaxDelay: time.Hour}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFault(t)
			f.onOwnRouter(handlers.ConsumerConfig{Park: &park})
			f.send("a", 0)
			f.Advance(70 * time.Second)
			const doubledSQL = "select due_at - updated_at > (2 ^ least(rounds, 7) - 0.5) * interval '1 second' and rounds >= 5 from millrace.inbox"
			require.True(t, testkit.Scan[bool](t, f.DB(), doubledSQL))
		})
	}
}

func TestAProbeIsRetriedForADay(t *testing.T) {
	t.Parallel()
	f := newFault(t)
	f.onOwnRouter(handlers.ConsumerConfig{})
	f.send("a", 0)
	f.Advance(20 * time.Second)
	f.age("23 hours 20 minutes")
	early := f.failed.Load()
	f.Advance(30 * time.Minute)
	require.Empty(t, f.DeadLetters())
	require.Less(t, f.failed.Load()-early, int64(20), "its pauses are the usual ones by now")
	f.Advance(20 * time.Minute)
	require.Len(t, f.DeadLetters(), 1)
}

// A provider that starts again may answer HTTP 429 without a time. The probe's many rounds must not make that pause five minutes.
func TestEarlyRoundsDoNotLengthenARetryAfterWithoutATime(t *testing.T) {
	t.Parallel()
	f := newFault(t)
	f.onOwnRouter(handlers.ConsumerConfig{})
	began := f.Now()
	f.send("a", 0)
	f.Advance(12 * time.Second)
	f.refusesOnce.Store(true)
	f.over.Store(true)
	lasted := f.Now().Sub(began)
	f.Advance(3*lasted + 10*time.Second)
	require.EqualValues(t, 1, f.handled.Load())
}

// After ten early rounds, the doubled pause alone would outlast the key.
func TestEarlyRoundsDoNotEndACallBeforeItsKeyExpires(t *testing.T) {
	t.Parallel()
	f := newFault(t)
	f.asCall(handlers.ConsumerConfig{IdempotencyKeyLifetime: 3 * time.Minute, HandlerTimeout: 10 * time.Second})
	f.send("a", 0)
	f.Advance(30 * time.Second)
	require.Empty(t, f.DeadLetters())
	f.Advance(150 * time.Second)
	require.Len(t, f.DeadLetters(), 1)
}
