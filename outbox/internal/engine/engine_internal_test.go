package engine

import (
	"cmp"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/stored"
)

var (
	errRefused = event.Permanent(errors.New("too large"))
	errAway    = errors.New("broker is away")
	someTime   = time.Unix(1_000_000, 0)
)

func testEngine(change ...func(*Config)) *Engine {
	config := Config{}
	for _, c := range change {
		c(&config)
	}
	fill(&config)
	return New(config, -1)
}

// fill sets the unset fields to a relay's defaults.
func fill(c *Config) {
	c.BatchSize, c.MaxInFlight, c.MaxAttempts = cmp.Or(c.BatchSize, 2000), cmp.Or(c.MaxInFlight, 4), cmp.Or(c.MaxAttempts, 10)
	c.MaxUnsettled, c.MaxUnsettledBytes = cmp.Or(c.MaxUnsettled, 16_000), cmp.Or(c.MaxUnsettledBytes, 32<<20)
	c.MinBackoff, c.MaxBackoff = cmp.Or(c.MinBackoff, 100*time.Millisecond), cmp.Or(c.MaxBackoff, 10*time.Second)
	c.MinHold, c.MaxHold, c.SweepInterval = cmp.Or(c.MinHold, time.Second), cmp.Or(c.MaxHold, 5*time.Minute), cmp.Or(c.SweepInterval, time.Minute)
}

// testItem is an event of shard 0.
func testItem(position int64, key string) *Item {
	i := &Item{Position: position, Size: 200}
	i.Event = stored.Event{EventID: fmt.Sprint(position), Topic: "orders"}
	i.PartitionKey.String, i.PartitionKey.Valid = key, true
	return i
}

// reads gives the engine the result of a read.
func reads(t *testing.T, e *Engine, snapshot string, items ...*Item) {
	t.Helper()
	p, ok := e.PlanRead()
	require.True(t, ok, "nothing is read")
	r := ReadResult{Snapshot: snapshot, Items: items}
	for _, i := range items {
		if i.Late {
			r.Late++
		}
	}
	e.Take(p, r)
}

func ids(items []*Item) []string {
	ids := make([]string, len(items))
	for n, i := range items {
		ids[n] = i.EventID
	}
	return ids
}

// adopt gives an engine a shard, as a claim does.
func adopt(e *Engine, t Token, stored Frontier, resumeTo int64) {
	e.Adopt(Claimed{Token: t, Frontier: stored, ResumeTo: resumeTo})
}

// end ends a batch with these verdicts.
func end(e *Engine, b *Batch, verdicts ...error) {
	for n, err := range verdicts {
		b.Report(n, event.Receipt{}, err)
	}
	_ = e.BatchEnded(b, someTime)
}

func settleAll(e *Engine) {
	mine := map[int16]bool{}
	for n := range e.Shards {
		mine[n] = true
	}
	e.Settled(e.PlanSettle(1000), mine)
}

func batch(t *testing.T, e *Engine, at time.Time, want ...string) *Batch {
	t.Helper()
	b := e.NextBatch(at)
	require.NotNil(t, b, "nothing is sent")
	require.Equal(t, want, ids(b.Items))
	return b
}

func TestFrontierDoesNotGoBackWhenOnlyLateEventsAreRead(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(7, "a"))
	late := testItem(3, "b")
	late.Late = true
	reads(t, e, "T2", late)
	require.Equal(t, Frontier{"T2", 7}, e.Shards[0].Main.Read)
	end(e, batch(t, e, someTime, "7", "3"), nil, nil)
	settleAll(e)
	require.Equal(t, Frontier{"T2", 7}, e.Shards[0].Main.Settled)
}

func TestFrontierWaitsForTheEarliestEventThatIsNotSettled(t *testing.T) {
	e := testEngine(func(c *Config) { c.BatchSize = 1 })
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"))
	reads(t, e, "T2", testItem(2, "b"))
	first, second := batch(t, e, someTime, "1"), batch(t, e, someTime, "2")
	end(e, second, nil)
	settleAll(e)
	require.Zero(t, e.Shards[0].Main.Settled.Position)
	require.Empty(t, e.planStore(someTime))
	end(e, first, nil)
	require.Zero(t, e.Shards[0].Main.Settled.Position, "acknowledged, but without a receipt")
	settleAll(e)
	require.Equal(t, Frontier{"T2", 2}, e.Shards[0].Main.Settled)
	require.Len(t, e.planStore(someTime), 1)
}

// The next generation begins only after all batches of the old generation have ended. Until then the engine cannot know
// which events were sent.
func TestNothingIsSentAfterAFailureUntilEveryBatchHasEnded(t *testing.T) {
	e := testEngine(func(c *Config) { c.BatchSize = 2 })
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"), testItem(2, "a"), testItem(3, "a"), testItem(4, "a"), testItem(5, "a"))
	first, second := batch(t, e, someTime, "1", "2"), batch(t, e, someTime, "3", "4")
	later := someTime.Add(time.Hour)
	end(e, second, event.ErrNotAttempted, event.ErrNotAttempted)
	require.Nil(t, e.NextBatch(later))
	end(e, first, nil, errAway)
	require.Nil(t, e.NextBatch(someTime), "not at once")
	require.True(t, e.WakeAt().After(someTime))
	again := batch(t, e, later, "2", "3")
	require.Greater(t, again.Generation, first.Generation)
	batch(t, e, later, "4", "5")
}

// In one batch, an event fails transiently and a later event of its key is refused permanently. The earlier event is sent
// first. Only then does the refusal count.
func TestAnEventThatFailedForNowGoesBeforeTheRefusedOneBehindIt(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"), testItem(2, "a"), testItem(3, "b"))
	end(e, batch(t, e, someTime, "1", "2", "3"), errAway, errRefused, nil)
	require.Empty(t, e.toPark)
	later := someTime.Add(time.Hour)
	end(e, batch(t, e, later, "1", "2"), nil, errRefused)
	require.Len(t, e.toPark, 1)
}

// A refused event is no reason to doubt the broker: other keys continue at once.
func TestAnEventRefusedForGoodDoesNotSlowDownOthers(t *testing.T) {
	e := testEngine(func(c *Config) { c.BatchSize = 1 })
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"), testItem(2, "b"))
	end(e, batch(t, e, someTime, "1"), errRefused)
	batch(t, e, someTime, "2")
}

// A key's waiting events belong to its shard. The relay loses and regains the shard while the refused event is being
// retried. The result of that retry must then be ignored.
func TestAKeyThatWasLostWithItsShardIsBlockedAsTheDatabaseSays(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"))
	old := batch(t, e, someTime, "1")
	e.Lose(e.Shards[0])
	e.Adopt(Claimed{ClaimVersion: 2, Frontier: Frontier{"1:1:", 0}, Keys: []KeyRow{{OrderKey: OrderKey{"orders", "b"}, Head: true}}})
	reads(t, e, "T2", testItem(1, "a"), testItem(2, "b"))
	end(e, old, errRefused)
	require.Equal(t, []string{"2"}, parkedIDs(e))
	batch(t, e, someTime.Add(time.Hour), "1")
}

func parkedIDs(e *Engine) (ids []string) {
	for _, p := range e.toPark {
		ids = append(ids, p.EventID)
	}
	return ids
}

// A relay loses and regains a shard while one of its parked events is in flight. The search for due rows must not skip that event as
// already loaded, or the event would be forgotten.
func TestAParkedEventInFlightWhenItsShardIsLostIsReadAgain(t *testing.T) {
	e := testEngine()
	due := func() *Item {
		i := testItem(1, "a")
		i.Parked = &Parked{State: StateRetrying, Blocks: true, Attempts: 1, Entry: 1}
		return i
	}
	keys := []KeyRow{{OrderKey: due().orderKey(), Head: true}}
	e.Adopt(Claimed{ClaimVersion: 1, Frontier: Frontier{"1:1:", 1}, Keys: keys})
	e.TakeDue([]*Item{due()}, -1, someTime)
	old := batch(t, e, someTime, "1")

	e.Lose(e.Shards[0])
	e.Adopt(Claimed{ClaimVersion: 2, Frontier: Frontier{"1:1:", 1}, Keys: keys})
	require.True(t, e.DueIn(someTime))
	require.Empty(t, e.DueInMemory().Positions, "nothing is passed over")
	e.TakeDue([]*Item{due()}, -1, someTime)
	end(e, old, nil)
	batch(t, e, someTime.Add(time.Hour), "1")
	require.Len(t, e.DueInMemory().Positions, 1, "the end of the old one says nothing of the new one")
}

// A claimed shard can bring a hold that this relay has already ended in its other shards. The topic's events that are
// in memory must not get stuck behind that hold.
func TestAHoldThatComesWithAShardDoesNotLockUpWhatIsInMemory(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"))
	e.Adopt(Claimed{Shard: 1, Frontier: Frontier{"1:1:", 0}, Lanes: []LaneRow{{Topic: "orders", Frontier: Frontier{"1:1:", 0}, Held: true, Reason: HoldStalled}}})
	require.Nil(t, e.NextBatch(someTime), "held")
	e.TryHeld(someTime)
	again := testItem(1, "a")
	again.Lane = 1 // behind the main lane of its shard
	reads(t, e, "T2", again)
	batch(t, e, someTime, "1")
}

// Otherwise the shard's next owner would resend the events in flight, although nothing failed.
func TestAShardIsGivenBackOnceNothingOfItIsInFlight(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"))
	b := batch(t, e, someTime, "1")
	e.Leave(e.Shards[0])
	require.Empty(t, e.left())
	end(e, b, nil)
	require.Empty(t, e.left(), "acknowledged, but without a receipt")
	settleAll(e)
	require.Len(t, e.left(), 1)
	require.EqualValues(t, 1, tokenFrontiers(e.left())[0].Position)
}

// Only the lane remembers a held topic's unsent events in a shard, and the lane is not stored immediately.
func TestAShardIsNotGivenBackBeyondALaneThatIsNotWritten(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	other := testItem(2, "b")
	other.Event.Topic = "refunds"
	reads(t, e, "T1", testItem(1, "a"), other)
	end(e, batch(t, e, someTime, "1"), event.ErrTopicUnavailable)
	end(e, batch(t, e, someTime, "2"), nil)
	settleAll(e)
	s := e.Shards[0]
	require.Equal(t, Frontier{"T1", 2}, s.Main.Settled, "without the topic that is held")
	require.Zero(t, tokenFrontiers([]*Shard{s})[0].Position)
	s.lanes["orders"].exists = true
	require.EqualValues(t, 2, tokenFrontiers([]*Shard{s})[0].Position)
}

// The engine reads no new events while it drains late events. Draining ends when the shards with late events are lost.
func TestDrainingEndsWhenItsShardsAreLost(t *testing.T) {
	e := testEngine(func(c *Config) { c.MaxUnsettled = 2 })
	adopt(e, Token{}, Frontier{"1:1:", 9}, 0)
	p, ok := e.PlanRead()
	require.True(t, ok)
	late := []*Item{testItem(1, "a"), testItem(2, "b")}
	late[0].Late, late[1].Late = true, true
	e.Take(p, ReadResult{Snapshot: "T1", Late: p.MaxLate, Items: late})
	require.NotNil(t, e.drain)
	e.Lose(e.Shards[0])
	adopt(e, Token{Shard: 1, ClaimVersion: 1}, Frontier{"1:1:", 0}, 0)
	i := testItem(3, "c")
	i.Event.Shard = 1
	reads(t, e, "T2", i)
	batch(t, e, someTime, "3")
}

func TestAReadBringsNoMoreLateEventsThanThereIsRoomFor(t *testing.T) {
	e := testEngine(func(c *Config) { c.MaxUnsettled = 10 })
	adopt(e, Token{}, Frontier{"1:1:", 9}, 0)
	reads(t, e, "T1", testItem(11, "a"), testItem(12, "b"), testItem(13, "c"))
	p, ok := e.PlanRead()
	require.True(t, ok)
	require.Equal(t, 7, p.MaxLate)
	late := testItem(1, "d")
	late.Late = true
	items := []*Item{late}
	for n := range int64(7) {
		items = append(items, testItem(14+n, "e"))
	}
	e.Take(p, ReadResult{Snapshot: "T2", Late: 1, Items: items})
	require.Equal(t, 10, e.Rows, "the last of the new ones has to wait")
	require.Equal(t, Frontier{"T2", 19}, e.Shards[0].Main.Read)
}

// A sweep would find the previous sweep's events again if they were settled while it runs.
func TestASweepWaitsForWhatTheLastOneFound(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 9}, 0)
	of, _ := e.PlanSweep()
	require.Len(t, of, 1)
	require.Len(t, e.TakeSwept([]*Item{testItem(1, "a")}), 1)
	of, _ = e.PlanSweep()
	require.Empty(t, of)
	end(e, batch(t, e, someTime, "1"), nil)
	settleAll(e)
	of, _ = e.PlanSweep()
	require.Len(t, of, 1)
	require.Empty(t, e.TakeSwept(nil))
	require.Equal(t, e.config.MaxUnsettled, e.room())
}

func TestALimitedRunTriesEachEventOnce(t *testing.T) {
	config := Config{}
	fill(&config)
	e := New(config, 10)
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"))
	end(e, batch(t, e, someTime, "1"), errAway)
	require.Nil(t, e.NextBatch(someTime.Add(time.Hour)))
}

// Cached sequences can hand out positions against the order of commits.
func TestEventsOfOneAggregateAreSentByVersion(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	var items []*Item
	for n, version := range []int64{0, 2, 0, 1, 3} {
		i := testItem(int64(n+1), "a")
		if version > 0 {
			i.AggregateType, i.AggregateID, i.AggregateVersion = "order", "a", version
		}
		items = append(items, i)
	}
	reads(t, e, "T1", items...)
	batch(t, e, someTime, "1", "4", "3", "2", "5")
	require.Equal(t, Frontier{"T1", 5}, e.Shards[0].Main.Read)
}

// An operator's metadata override either changes the keys that it names or returns an error.
func FuzzOutgoingOverrides(f *testing.F) {
	f.Add([]byte(`{"a": "b", "c": null}`))
	f.Add([]byte(`{"a": 1}`))
	f.Add([]byte(``))
	f.Fuzz(func(t *testing.T, override []byte) {
		i := testItem(1, "a")
		i.Parked = &Parked{Metadata: override}
		msg, err := i.Outgoing()
		if (err == nil) == (msg == nil) {
			t.Fatalf("message %v, error %v", msg, err)
		}
	})
}

func TestAWholeReadCatchesUpEvenIfItFindsAllThatWasWanted(t *testing.T) {
	for _, result := range []ReadResult{{Whole: true}, {Whole: true, Cut: true}, {}} {
		e := testEngine()
		adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
		reads(t, e, "T1")
		p, _ := e.PlanRead()
		require.True(t, p.CaughtUp)
		result.Snapshot = "T2"
		for n := range int64(p.Wanted[0]) {
			result.Items = append(result.Items, testItem(n+1, "a"))
		}
		more := e.Take(p, result)
		require.Equal(t, !result.Whole || result.Cut, more)
		p, ok := e.PlanRead()
		require.True(t, ok)
		require.Equal(t, !more, p.CaughtUp)
	}
}
