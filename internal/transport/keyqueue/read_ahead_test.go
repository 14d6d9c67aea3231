package keyqueue_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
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

const (
	mebibyte = 1 << 20
	readSize = 2 * mebibyte
	readTime = 5 * time.Millisecond
)

// keyedMessages gives each message its record's key as the UUID.
type keyedMessages struct{ emptyMessages }

func (keyedMessages) Decode(ctx context.Context, key any) (*message.Message, event.Delivery) {
	return message.NewMessageWithContext(ctx, key.(string), nil), event.Delivery{}
}

// backlog is an endless topic that is read as pgbroker reads it, on the clock of synctest.
type backlog struct {
	parallelism int
	size        int64
	key         func(offset int) string
	handle      func(*message.Message)   // nil if slices are taken
	take        func([]transport.Record) // nil if messages are handled
	held        *keyqueue.Held           // shared with other backlogs; may be nil
}

// played says what has happened to a backlog.
type played struct {
	handled   int
	peakBytes int64
}

func (backlog) Limit(int32) int { return transport.MaxSliceEvents }

func (b backlog) Take(_ context.Context, records []transport.Record) { b.take(records) }

// compare plays the backlog for four seconds with ThriftyReads, and for four seconds without.
func (b backlog) compare(t *testing.T) (thrifty, plain played) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { thrifty = b.play(t, true) })
	synctest.Test(t, func(t *testing.T) { plain = b.play(t, false) })
	t.Logf("thrifty %+v, plain %+v", thrifty, plain)
	require.Positive(t, plain.handled)
	return thrifty, plain
}

func (b backlog) play(t *testing.T, thrifty bool) played {
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
	defer cancel()
	output := make(chan *message.Message)
	defer close(output)
	go func() {
		for msg := range output {
			go b.handle(msg)
		}
	}()
	config := keyqueue.Config{
		Output: output, Logger: watermill.NopLogger{}, Parallelism: b.parallelism, ThriftyReads: thrifty, Held: b.held,
		MaxInFlight: keyqueue.SlicedInFlight, MaxInFlightBytes: 64 * mebibyte, NackResendDelay: time.Minute,
	}
	if b.take != nil {
		config.Taker = b
	}
	workers := keyqueue.NewWorkers(config)
	defer workers.Start()()
	p := workers.NewPartition(ctx, 0, keyedMessages{})
	defer workers.Release(time.Second, p)

	next, peak := 0, int64(0)
	for ctx.Err() == nil {
		if p.IsFull() {
			select {
			case <-workers.Drained():
			case <-ctx.Done():
			}
			continue
		}
		records := b.read(next)
		p.Add(slices.Values(records))
		next += len(records)
		peak = max(peak, p.Backlog().Bytes)
	}
	return played{handled: next - p.Backlog().Records, peakBytes: peak}
}

func (b backlog) read(from int) (records []keyqueue.Record) {
	<-time.After(readTime)
	for n := from; n < from+int(b.held.Supply()/2/b.size); n++ {
		key := b.key(n)
		records = append(records, keyqueue.Record{Offset: int64(n), Content: key, Key: []byte(key), Size: b.size})
	}
	return records
}

func inTurn(keys int) func(int) string {
	return func(offset int) string { return fmt.Sprint(offset % keys) }
}

func ackAfter(d time.Duration) func(*message.Message) {
	return func(msg *message.Message) {
		<-time.After(d)
		msg.Ack()
	}
}

func takeSlice(records []transport.Record) {
	<-time.After(100 * time.Millisecond)
	for i := range records {
		records[i].Outcome = transport.Handled
	}
}

type unhurried struct{ transport.Aside }

func (unhurried) Hurry() {}

// stepAside handles a message in 5 ms, and acks it half a second later.
func stepAside(msg *message.Message) {
	<-time.After(5 * time.Millisecond)
	msg.Context().(*transport.KeyPosition).StepAside <- unhurried{}
	ackAfter(500 * time.Millisecond)(msg)
}

func TestBusyWorkersKeepTheirRateWithFewRecordsInMemory(t *testing.T) {
	for name, c := range map[string]struct {
		backlog
		mebibytes int64
	}{
		"one worker":     {backlog{parallelism: 1, size: 20_000, key: inTurn(500), handle: ackAfter(20 * time.Millisecond)}, 6},
		"many keys":      {backlog{parallelism: 16, size: 20_000, key: inTurn(500), handle: ackAfter(20 * time.Millisecond)}, 6},
		"a key for each": {backlog{parallelism: 16, size: 20_000, key: inTurn(16), handle: ackAfter(20 * time.Millisecond)}, 6},
		"large records":  {backlog{parallelism: 16, size: 500_000, key: inTurn(500), handle: ackAfter(100 * time.Millisecond)}, 18},
		"wide batches":   {backlog{parallelism: 480, size: 20_000, key: inTurn(5000), handle: ackAfter(200 * time.Millisecond)}, 21},
		"slices":         {backlog{parallelism: 16, size: 20_000, key: inTurn(500), take: takeSlice}, 18},
		"one slice":      {backlog{parallelism: 1, size: 20_000, key: inTurn(500), take: takeSlice}, 18},
		"stepping aside": {backlog{parallelism: 1, size: 100_000, key: inTurn(500), handle: stepAside}, 16},
	} {
		t.Run(name, func(t *testing.T) {
			thrifty, plain := c.compare(t)
			require.LessOrEqual(t, thrifty.peakBytes, c.mebibytes*mebibyte)
			require.Greater(t, plain.peakBytes, int64(60*mebibyte))
			require.GreaterOrEqual(t, thrifty.handled, plain.handled*98/100)
		})
	}
}

func TestStuckKeysLetAsManyOthersPassWithThriftyReads(t *testing.T) {
	const stuck, recordSize = "stuck", 20_000
	// Every so many records, one belongs to one of the stuck keys.
	mixed := func(every, keys int) func(int) string {
		return func(offset int) string {
			if offset%every == 0 {
				return fmt.Sprint(stuck, offset/every%keys)
			}
			return fmt.Sprint(offset % 500)
		}
	}
	isStuck := func(msg *message.Message) bool { return strings.HasPrefix(msg.UUID, stuck) }
	hang := func(msg *message.Message) {
		if !isStuck(msg) {
			ackAfter(5 * time.Millisecond)(msg)
		}
	}
	nack := func(msg *message.Message) {
		if isStuck(msg) {
			msg.Nack()
			return
		}
		ackAfter(5 * time.Millisecond)(msg)
	}
	// The first record of a read can get a slice of its own, by chance. So the stuck record lies in the middle of the read.
	amidFirstRead := func(offset int) string {
		if offset == readSize/recordSize/2 {
			return stuck
		}
		return inTurn(500)(offset)
	}
	hangInSlice := func(records []transport.Record) {
		if slices.ContainsFunc(records, func(r transport.Record) bool { return isStuck(r.Message) }) {
			<-records[0].Message.Context().Done()
			return
		}
		takeSlice(records)
	}
	for name, b := range map[string]backlog{
		"one slow record":               {key: mixed(100_000, 1), handle: hang},
		"a slow key with many records":  {key: mixed(2, 1), handle: hang},
		"more nacked keys than workers": {key: mixed(2, 40), handle: nack},
		"a slow slice":                  {key: amidFirstRead, take: hangInSlice},
	} {
		t.Run(name, func(t *testing.T) {
			b.parallelism, b.size = 16, recordSize
			thrifty, plain := b.compare(t)
			require.GreaterOrEqual(t, thrifty.handled, plain.handled)
			require.LessOrEqual(t, thrifty.peakBytes, int64(64*mebibyte+readSize))
		})
	}
}

func TestANewKeyGetsItsTurnBehindABurst(t *testing.T) {
	const burst, newKey = 2000, "new"
	synctest.Test(t, func(t *testing.T) {
		var handled atomic.Bool
		b := backlog{parallelism: 16, size: 10_000, held: new(keyqueue.Held)}
		b.key = func(offset int) string {
			if offset == burst {
				return newKey
			}
			return inTurn(20)(offset)
		}
		b.handle = func(msg *message.Message) {
			if msg.UUID == newKey {
				handled.Store(true)
			}
			ackAfter(200 * time.Millisecond)(msg)
		}
		result := b.play(t, true)
		require.Less(t, result.handled, burst/4)
		require.True(t, handled.Load())
	})
}

func TestSubscriptionsShareWhatTheyReadAheadAndGiveItBack(t *testing.T) {
	const spare, supply = 32 * mebibyte, 4*mebibyte + readSize
	for name, c := range map[string]struct {
		parallelism        int
		heldByOthers, most int64
	}{
		"alone":                        {parallelism: 16, most: spare + readSize},
		"others hold half":             {parallelism: 16, heldByOthers: spare / 2, most: spare/2 + readSize},
		"others hold all":              {parallelism: 16, heldByOthers: spare, most: supply},
		"one worker has no use for it": {parallelism: 1, most: supply},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var held keyqueue.Held
				held.Bytes.Store(c.heldByOthers)
				b := backlog{parallelism: c.parallelism, size: 20_000, key: inTurn(500), handle: ackAfter(20 * time.Millisecond), held: &held}
				peak := b.play(t, true).peakBytes
				require.LessOrEqual(t, peak, c.most)
				require.GreaterOrEqual(t, peak, c.most-readSize)
				require.Equal(t, c.heldByOthers, held.Bytes.Load(), "after the partition has ended")
			})
		})
	}
}

func TestManyBacklogsDivideTheirSupplyAndKeepTheirRate(t *testing.T) {
	const topics = 30
	synctest.Test(t, func(t *testing.T) {
		b := backlog{parallelism: 16, size: 20_000, key: inTurn(20), handle: ackAfter(100 * time.Millisecond), held: new(keyqueue.Held)}
		alone, wholeSupply := b.play(t, true), b.held.Supply()

		var playing sync.WaitGroup
		results := make([]played, topics)
		for n := range results {
			playing.Go(func() { results[n] = b.play(t, true) })
		}
		var peak int64
		for range 400 {
			<-time.After(10 * time.Millisecond)
			peak = max(peak, b.held.Bytes.Load())
		}
		playing.Wait()

		require.LessOrEqual(t, peak, int64(topics*readSize), "the first reads start before any backlog is known")
		for _, result := range results {
			require.GreaterOrEqual(t, result.handled, alone.handled*98/100)
		}
		require.Equal(t, wholeSupply, b.held.Supply(), "after the partitions have ended")
	})
}
