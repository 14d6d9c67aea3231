package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
)

// The probe of a hanging topic must leave memory for the other topics.
func TestAProbeOfATopicLeavesRoomForOthers(t *testing.T) {
	e := testEngine(func(c *Config) { c.MaxUnsettled, c.BatchSize = 64, 8 })
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	e.holdTopic(e.queue("slow"), HoldStalled, errAway, someTime)
	p, _ := e.PlanRead()
	e.Take(p, ReadResult{Snapshot: "T0", Highest: []int64{5000}}) // 5000 events of the topic that hangs are passed over
	at := someTime.Add(time.Minute)
	e.TryHeld(at)
	next := int64(1)
	for {
		for e.NextBatch(at) != nil { // it hangs again
		}
		p, ok := e.PlanRead()
		require.True(t, ok, "%d of %d events in memory are of the topic that hangs", e.queue("slow").rows, e.config.MaxUnsettled)
		if len(p.Lanes) == 1 {
			return // the others go on
		}
		require.LessOrEqual(t, p.MaxBytes, e.config.MaxUnsettledBytes/2, "large events would fill the memory")
		var items []*Item
		for range p.Wanted[1] {
			i := testItem(next, "s")
			i.Event.Topic, i.Lane = "slow", 1
			items = append(items, i)
			next++
		}
		e.Take(p, ReadResult{Snapshot: "T", Items: items, Highest: []int64{5000, 5000}})
	}
}

// Three relays were killed while a shard had nothing to do, and a topic is paused: that is no reason to send one by one until it is resumed.
func TestTheGuardEndsWhereATopicIsPaused(t *testing.T) {
	e := testEngine()
	e.Adopt(Claimed{ClaimVersion: 4, Frontier: Frontier{"1:1:", 20}, ResumeTo: 20, Takeovers: GuardAfter, Lanes: []LaneRow{
		{Topic: "refunds", Frontier: Frontier{"1:1:", 5}, Held: true, Reason: holdPaused},
	}})
	adopt(e, Token{Shard: 1, ClaimVersion: 1}, Frontier{"1:1:", 0}, 0)
	e.Obey(Control{Version: 1, Topics: map[string]bool{"refunds": true}}, someTime)
	_, _ = e.PlanDue()
	e.TakeDue(nil, -1, someTime)
	for n := range int64(3) {
		p, ok := e.PlanRead()
		require.True(t, ok)
		i, j := testItem(30+2*n, "a"), testItem(31+2*n, "b")
		i.Event.Shard, j.Event.Shard, i.Lane, j.Lane = 1, 1, 1, 1
		e.Take(p, ReadResult{Snapshot: "T", Items: []*Item{i, j}, Highest: []int64{20, 31 + 2*n}})
	}
	require.Greater(t, e.NextBatch(someTime).Len(), 1)
}

// A shard is handed over while late events are drained; something of it is in flight, so it is not given back at once.
func TestTheEndOfADrainPassesNothingOfAShardThatIsHandedOver(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 9}, 0)
	adopt(e, Token{Shard: 1, ClaimVersion: 1}, Frontier{"1:1:", 9}, 0)
	reads(t, e, "T1", testItem(10, "x")) // shard 0
	b := batch(t, e, someTime, "10")
	p, _ := e.PlanRead()
	e.Take(p, ReadResult{Snapshot: "T2", Late: p.MaxLate}) // a large transaction has committed late, in both shards
	require.NotNil(t, e.drain)
	e.Leave(e.Shards[0]) // another relay has joined
	p, _ = e.PlanRead()
	require.Len(t, p.Lanes, 1, "of shard 0 nothing is read any more")
	late := testItem(1, "b")
	late.Event.Shard, late.Late = 1, true
	e.Take(p, ReadResult{Snapshot: "T3", Late: 1, Items: []*Item{late}})
	end(e, b, nil)
	settleAll(e)
	require.Len(t, e.left(), 1)
	require.Equal(t, "T1", tokenFrontiers(e.left())[0].Snapshot, "none of the late events of shard 0 was handed out")
}

// An event waits while its key's parked events are read, and meanwhile its topic is held. The topic's lane will read the event again. The event
// must leave memory, because a probe requires that the topic has no events there.
func TestWhatWaitedForItsKeyWhileItsTopicWasHeldIsSetAside(t *testing.T) {
	e := testEngine()
	e.Adopt(Claimed{ClaimVersion: 1, Frontier: Frontier{"1:1:", 9}, Keys: []KeyRow{{OrderKey: keyA}}})
	of, _ := e.PlanRelease()
	reads(t, e, "T1", testItem(10, "a"))
	e.holdTopic(e.queue("orders"), holdUnavailable, errAway, someTime)
	e.Released(of, nil, nil, false)
	require.Zero(t, e.queue("orders").rows)
	e.TryHeld(someTime.Add(time.Hour))
	require.False(t, e.queue("orders").isHeld(), "it is tried")
}

func TestASilentTopicThatFillsTheMemoryIsHeldSoonIfOthersAreAnswered(t *testing.T) {
	for name, c := range map[string]struct {
		otherAnswered, heard bool
		held                 int
	}{
		"only this topic is silent":    {otherAnswered: true, held: 1},
		"the broker is silent for all": {},
		"the topic is only slow":       {otherAnswered: true, heard: true},
	} {
		t.Run(name, func(t *testing.T) {
			e := testEngine(func(c *Config) { c.MaxUnsettled = 8 })
			adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
			var items []*Item
			for n := range int64(8) {
				items = append(items, testItem(n+1, "a"))
			}
			items[7].Topic = "other"
			reads(t, e, "T1", items...)
			silent, other := batch(t, e, someTime, "1", "2", "3", "4"), batch(t, e, someTime, "8")
			if c.otherAnswered {
				other.Report(0, event.Receipt{}, nil)
				require.NoError(t, e.BatchEnded(other, someTime.Add(time.Millisecond)))
			}
			if c.heard {
				silent.Report(0, event.Receipt{}, nil)
			}
			e.HoldStalled(someTime.Add(time.Second))
			require.Equal(t, c.held, e.Held())
		})
	}
}

func TestAStuckTopicOfLargeEventsLeavesHalfOfTheBytesToOthers(t *testing.T) {
	for size, want := range map[int64][]string{250: {"1", "2"}, 600: {"1"}} {
		e := testEngine(func(c *Config) { c.MaxUnsettledBytes = 1000 })
		adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
		var items []*Item
		for n := int64(0); n*size < 1000; n++ {
			items = append(items, testItem(n+1, "a"))
			items[n].Size = size
		}
		reads(t, e, "T1", items...)
		e.queue("orders").retryAt = someTime // the backoff of an earlier failure ends
		batch(t, e, someTime, want...)
		require.Nil(t, e.NextBatch(someTime))
		require.Zero(t, e.WakeAt(), "the loop would spin")
		e.HoldStalled(someTime.Add(stallAfter + time.Second))
		reads(t, e, "T2")
	}
}

// A relay that stops with thousands of topics in flight must not search all of them after each batch.
func TestABatchOfALeavingShardTouchesOnlyItsOwnTopic(t *testing.T) {
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"))
	b := batch(t, e, someTime, "1")
	e.Leave(e.Shards[0])
	e.order = append(e.order, nil) // any look at this topic panics
	require.NotPanics(t, func() { end(e, b, errAway) })
	require.Zero(t, e.Rows)
}
