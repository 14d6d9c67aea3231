package keyqueue_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/transport/keyqueue"
)

func TestAKeyThatFillsTheMemoryIsLogged(t *testing.T) {
	for name, c := range map[string]struct {
		records, keys, parallelism, handled int
		lines                               int
	}{
		"one slow key":    {records: 100, keys: 1, parallelism: 4, lines: 2},
		"room is left":    {records: 99, keys: 1, parallelism: 4},
		"a quick key":     {records: 100, keys: 1, parallelism: 4, handled: 50},
		"many slow keys":  {records: 100, keys: 3, parallelism: 4},
		"the whole topic": {records: 100, keys: 1, parallelism: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				output, logger := make(chan *message.Message), watermill.NewCaptureLogger()
				workers := keyqueue.NewWorkers(keyqueue.Config{Output: output, Logger: logger, Parallelism: c.parallelism, MaxInFlight: 100, MaxInFlightBytes: 5000})
				defer workers.Start()()
				p := workers.NewPartition(t.Context(), 3, emptyMessages{})
				defer p.Drop()
				p.Add(func(yield func(keyqueue.Record) bool) {
					for n := 0; n < c.records && yield(keyqueue.Record{Offset: int64(n), Content: n, Key: fmt.Append(nil, "acme\n", n%c.keys)}); {
						n++
					}
				})
				for range c.handled {
					(<-output).Ack()
				}
				<-time.After(2 * time.Minute)
				lines := logger.Captured()[watermill.ErrorLogLevel]
				require.Len(t, lines, c.lines)
				for _, line := range lines {
					require.Subset(t, line.Fields, watermill.LogFields{"key": `"acme\n0"`, "events_in_memory": 100, "partition": int32(3)})
					require.ErrorContains(t, line.Err, "MaxInFlight")
				}
			})
		})
	}
}
