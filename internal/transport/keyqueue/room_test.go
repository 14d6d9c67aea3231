package keyqueue_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/keyqueue"
)

type emptyMessages struct{}

func (emptyMessages) Passed(keyqueue.Position) {}

func (emptyMessages) Peek(any) transport.Waiting { return transport.Waiting{} }

func (emptyMessages) Decode(ctx context.Context, _ any) (*message.Message, event.Delivery) {
	return message.NewMessageWithContext(ctx, "", nil), event.Delivery{}
}

// Each partition has a MaxInFlight of 100, and is to be paused 100 ms after it was filled.
func TestRoomFollowsThePace(t *testing.T) {
	for name, c := range map[string]struct {
		keys, handled int
		delay         time.Duration
		bytes         int64
		holds         int
	}{
		"fast":        {keys: 1, handled: 40, delay: time.Second, bytes: 5000, holds: 1200},
		"slow":        {keys: 1, handled: 2, delay: time.Second, bytes: 5000, holds: 98},
		"many keys":   {keys: 5000, handled: 40, delay: time.Second, bytes: 5000, holds: 1200},
		"few bytes":   {keys: 1, handled: 40, delay: time.Second, bytes: 300, holds: 300},
		"fixed limit": {keys: 1, handled: 40, bytes: 5000, holds: 60},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				output := make(chan *message.Message)
				workers := keyqueue.NewWorkers(keyqueue.Config{
					Output: output, Logger: watermill.NopLogger{}, Parallelism: 2, MaxInFlight: 100, MaxInFlightBytes: c.bytes, ResumeDelay: c.delay,
				})
				defer workers.Start()()
				p := workers.NewPartition(t.Context(), 0, emptyMessages{})
				defer workers.Release(time.Second, p)
				added, paused := 0, false
				fill := func() {
					for ; !paused && !p.IsFull(); added++ {
						p.Add(func(yield func(keyqueue.Record) bool) {
							yield(keyqueue.Record{Offset: int64(added), Content: added, Key: fmt.Append(nil, added%c.keys), Size: 1})
						})
					}
				}
				fill()
				for range c.handled {
					(<-output).Ack()
				}
				<-time.After(100 * time.Millisecond) // of the test's own clock
				p.Restock()
				p.Pause(func() { paused = true }, func() {})
				fill()
				require.Equal(t, c.holds, added-c.handled)
			})
		})
	}
}

func TestAPartitionWaitsBehindAtMostMaxInFlightKeysOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		output := make(chan *message.Message)
		workers := keyqueue.NewWorkers(keyqueue.Config{Output: output, Logger: watermill.NopLogger{}, Parallelism: 2, MaxInFlight: 10, MaxInFlightBytes: 5000})
		type name struct{}
		for number, keys := range []int{1000, 1} {
			p := workers.NewPartition(context.WithValue(t.Context(), name{}, number), int32(number), emptyMessages{})
			defer p.Drop()
			p.Add(func(yield func(keyqueue.Record) bool) {
				for n := 0; n < keys && yield(keyqueue.Record{Offset: int64(n), Content: n}); {
					n++
				}
			})
		}
		defer workers.Start()()
		for n := range 1001 {
			synctest.Wait() // each worker has a message
			msg := <-output
			if msg.Ack(); msg.Context().Value(name{}) == 1 {
				require.Less(t, n, 13)
			}
		}
	})
}

func TestAPausedPartitionResumesSoonerWhenItsHandlersSpeedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		output := make(chan *message.Message)
		workers := keyqueue.NewWorkers(keyqueue.Config{
			Output: output, Logger: watermill.NopLogger{}, Parallelism: 1, MaxInFlight: 100, MaxInFlightBytes: 5000, ResumeDelay: time.Second,
		})
		defer workers.Start()()
		p := workers.NewPartition(t.Context(), 0, emptyMessages{})
		defer workers.Release(time.Second, p)
		p.Add(func(yield func(keyqueue.Record) bool) {
			for n := 0; n < 100 && yield(keyqueue.Record{Offset: int64(n), Content: n}); {
				n++
			}
		})
		<-time.After(100 * time.Millisecond)
		paused := false
		p.Restock()
		p.Pause(func() { paused = true }, func() { paused = false })
		handled := 0
		for ; paused; handled++ {
			(<-output).Ack()
			synctest.Wait()
		}
		require.Equal(t, 7, handled, "at that pace, the 93 others last only 1.3 s")
	})
}

func TestTinyRecordsCountWithTheirOverheadBeyondTheLimit(t *testing.T) {
	workers := keyqueue.NewWorkers(keyqueue.Config{Parallelism: 1, MaxInFlight: 10, MaxInFlightBytes: 1 << 20, ResumeDelay: time.Second})
	p := workers.NewPartition(t.Context(), 0, emptyMessages{})
	defer p.Drop()
	added := 0
	for ; p.TakesFetched(); added++ {
		p.Add(func(yield func(keyqueue.Record) bool) {
			yield(keyqueue.Record{Offset: int64(added), Content: added, Size: 1})
		})
	}
	require.InDelta(t, 1024, added, 2)
}
