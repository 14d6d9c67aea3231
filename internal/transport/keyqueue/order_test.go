package keyqueue_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport/keyqueue"
)

// versioned decodes a record's content, a key and a version, into the message's UUID and payload.
type versioned struct{ emptyMessages }

func (versioned) Decode(ctx context.Context, content any) (*message.Message, event.Delivery) {
	c := content.([2]int)
	return message.NewMessageWithContext(ctx, fmt.Sprint(c[0]), fmt.Append(nil, c[1])), event.Delivery{}
}

func TestManyMoreKeysThanWorkersKeepTheirOrder(t *testing.T) {
	const keys, versions = 2000, 3
	synctest.Test(t, func(t *testing.T) {
		output := make(chan *message.Message)
		workers := keyqueue.NewWorkers(keyqueue.Config{
			Output: output, Logger: watermill.NopLogger{}, Parallelism: 100, MaxInFlight: 1000, MaxInFlightBytes: 1 << 20,
		})
		defer workers.Start()()
		p := workers.NewPartition(t.Context(), 0, versioned{})
		defer workers.Release(time.Second, p)
		p.Add(func(yield func(keyqueue.Record) bool) {
			for n := range keys * versions {
				key, at := n/versions, keyqueue.Position{Offset: int64(n)}
				if !yield(keyqueue.Record{Position: at, Content: [2]int{key, n % versions}, Key: fmt.Append(nil, key), Size: 1}) {
					return
				}
			}
		})
		var mutex sync.Mutex
		var handlers sync.WaitGroup
		handled, random := map[string]string{}, rand.New(rand.NewPCG(1, 1))
		for range keys * versions {
			msg, takes := <-output, time.Duration(random.IntN(1000))*time.Microsecond
			handlers.Go(func() {
				<-time.After(takes) // of the test's own clock
				mutex.Lock()
				defer mutex.Unlock()
				handled[msg.UUID] += string(msg.Payload)
				msg.Ack()
			})
		}
		handlers.Wait()
		for key := range keys {
			require.Equal(t, "012", handled[fmt.Sprint(key)], "key %d", key)
		}
	})
}
