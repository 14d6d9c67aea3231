package engine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
)

// stock sends batches as a stock publisher does, with a minute between them, and returns the ids that it has accepted.
func stock(e *Engine, batches int, fails func(*Item) bool) (sent []string) {
	for n := range batches {
		b := e.NextBatch(someTime.Add(time.Duration(n+1) * time.Minute))
		if b == nil {
			break
		}
		for k, i := range b.Items {
			if fails(i) {
				b.Report(k, event.Receipt{}, errUnexplained)
				break
			}
			b.Report(k, event.Receipt{}, nil)
			sent = append(sent, i.EventID)
		}
		end(e, b)
	}
	return sent
}

func withKeys(t *testing.T, keys ...string) *Engine {
	t.Helper()
	e := testEngine(func(c *Config) { c.MaxAttempts, c.Skip = 1, map[string]bool{"orders": true} })
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	items := make([]*Item, len(keys))
	for n, key := range keys {
		items[n] = testItem(int64(n+1), key)
	}
	reads(t, e, "T1", items...)
	return e
}

func parkedAs(e *Engine) (rows []string) {
	for _, p := range e.toPark {
		rows = append(rows, fmt.Sprint(p.EventID, " ", p.State, " ", p.Blocks))
	}
	return rows
}

func isBad(i *Item) bool { return i.PartitionKey.String[0] == '!' }

func TestAnEventThatFailsBetweenAcceptedOnesIsParkedWithItsKey(t *testing.T) {
	for _, keys := range [][]string{{"!a", "!a", "b"}, {"!a", "!a", "b", "b", "c", "d"}} {
		e := withKeys(t, keys...)
		require.Len(t, stock(e, 10, isBad), len(keys)-2)
		require.Equal(t, []string{"1 retrying true", "2 blocked true"}, parkedAs(e))
		require.False(t, e.SendsFail())
	}
}

func TestGoodEventsPassARowOfBadOnes(t *testing.T) {
	keys := make([]string, 50)
	for n := range keys {
		keys[n] = fmt.Sprint("!", n)
	}
	require.Equal(t, []string{"51", "52"}, stock(withKeys(t, append(keys, "a", "a")...), 10, isBad))
}

func TestOutagesParkNothingAndKeepEachKeyInOrder(t *testing.T) {
	for outage := range 12 {
		e, calls := withKeys(t, "a", "b", "c", "b", "c", "b", "a"), 0
		sent := stock(e, 100, func(*Item) bool { // the broker returns for one event, and later for good
			calls++
			return calls <= 50 && calls != outage
		})
		require.Empty(t, parkedAs(e))
		require.Len(t, sent, 7)
		require.Equal(t, []string{"2", "4", "6"}, slices.DeleteFunc(sent, func(id string) bool { return id != "2" && id != "4" && id != "6" }))
	}
}

func TestOtherTopicsAreEvidenceAgainstOnlyOneEventOfAFailingTopic(t *testing.T) {
	e := withKeys(t, "!a")
	for n := range int64(40) {
		items := []*Item{testItem(2*n+2, "b")}
		items[0].Topic = "mails"
		if n == 20 {
			require.Equal(t, []string{"1 retrying true"}, parkedAs(e))
			items = append(items, testItem(2*n+3, "!c"))
		}
		reads(t, e, fmt.Sprint("T", n+2), items...)
		stock(e, 2, isBad)
	}
	require.Equal(t, []string{"1 retrying true"}, parkedAs(e))
}

func TestAParkedUnexplainedEventFailsAgainWithoutDelayingItsTopic(t *testing.T) {
	e := withKeys(t)
	due := testItem(1, "!a")
	due.Parked = &Parked{State: StateRetrying, Blocks: true, Attempts: 50, Unexplained: true}
	e.TakeDue([]*Item{due}, -1, someTime)
	reads(t, e, "T2", testItem(2, "b"))
	stock(e, 1, isBad)
	require.Equal(t, []string{"1 retrying true"}, parkedAs(e))
	batch(t, e, someTime, "2")
}
