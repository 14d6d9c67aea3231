package engine

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
)

// The publisher attempts nothing behind a refused event. The clock stands still, so any backoff would end the sending.
func TestRefusedEventsCauseNoBackoffAndLittleWastedWork(t *testing.T) {
	const refused, good = 201, 100
	e := testEngine(func(c *Config) { c.BatchSize = refused - 1 })
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	var items []*Item
	for n := range int64(refused + good) {
		items = append(items, testItem(n+1, fmt.Sprint(n)))
	}
	reads(t, e, "T1", items...)
	handed := 0
	for len(e.Acked) < good {
		var batches []*Batch
		for b := e.NextBatch(someTime); b != nil; b = e.NextBatch(someTime) {
			batches, handed = append(batches, b), handed+b.Len()
		}
		require.NotEmpty(t, batches, "the topic waits")
		for n, b := range batches {
			switch {
			case batches[0].Items[0].Position > refused:
				end(e, b, make([]error, b.Len())...)
			case n == 0:
				end(e, b, errRefused)
			default:
				end(e, b, event.ErrNotAttempted)
			}
		}
	}
	require.Less(t, handed, 5*len(items))
}

func TestABatchThatIsNotAttemptedWithoutARefusalIsDelayed(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"))
	end(e, batch(t, e, someTime, "1"), event.ErrNotAttempted)
	require.Nil(t, e.NextBatch(someTime))
}

func TestEventsThatAreTriedAgainLeaveRoomAndGoLast(t *testing.T) {
	e := testEngine(func(c *Config) { c.MaxUnsettled = 8 })
	adopt(e, Token{}, Frontier{"1:1:", 3}, 0)
	due := []*Item{testItem(1, "a"), testItem(2, "b"), testItem(3, "c")}
	for _, i := range due {
		i.Parked = &Parked{State: StateRetrying, Blocks: true, Attempts: 1}
	}
	e.TakeDue(due, -1, someTime)
	require.Equal(t, []string{"orders"}, e.SkippedTopics())
	reads(t, e, "T1", testItem(4, "d"))
	end(e, batch(t, e, someTime, "1", "2", "3", "4"), errRefused)
	batch(t, e, someTime, "4", "2", "3")
}

func TestOnlyATopicWithoutAnyVerdictCountsAsUnanswered(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"), testItem(2, "b"))
	silence := func(after time.Duration) time.Duration {
		_, d := e.Unanswered(someTime.Add(after))
		return d
	}
	b := batch(t, e, someTime, "1", "2")
	require.Equal(t, time.Minute, silence(time.Minute))
	b.Report(0, event.Receipt{}, nil)
	require.Zero(t, silence(2*time.Minute))
	require.Equal(t, time.Minute, silence(3*time.Minute))
	end(e, b, nil, nil)
	require.Zero(t, silence(time.Hour))
}
