package engine

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
)

var keyA = OrderKey{"orders", "a"}

// follower is an event of key a as it is read from its row.
func follower(position, entry int64) *Item {
	i := testItem(position, "a")
	i.Parked = &Parked{State: StateBlocked, Blocks: true, Entry: entry}
	return i
}

// releasing returns an engine that is releasing key a. The key has more parked events than one statement reads, and the first two
// are in memory.
func releasing(t *testing.T) *Engine {
	t.Helper()
	e := testEngine()
	e.Adopt(Claimed{ClaimVersion: 1, Frontier: Frontier{"1:1:", 9}, Keys: []KeyRow{{OrderKey: keyA}}})
	e.Obey(Control{Version: 1, Keys: []KeyRow{{OrderKey: keyA}}}, someTime)
	readFollowers(t, e, true, follower(1, 1), follower(2, 2))
	return e
}

// readFollowers reads the next waiting events of key a.
func readFollowers(t *testing.T, e *Engine, more bool, rows ...*Item) {
	t.Helper()
	of, _ := e.PlanRelease()
	require.Len(t, of, 1)
	rows = slices.DeleteFunc(rows, func(i *Item) bool { return i.Parked.Entry <= of[0].After })
	e.Released(of, rows, map[OrderKey]bool{keyA: more}, false)
}

func TestARefusedFollowerIsNotPassed(t *testing.T) {
	e := releasing(t)
	end(e, batch(t, e, someTime, "1", "2"), errRefused, event.ErrNotAttempted)
	require.Equal(t, []string{"1"}, parkedIDs(e))
	of, _ := e.PlanRelease()
	require.Empty(t, of, "what is behind it waits")
}

func TestFollowersKeepTheirPlaceWhereAnotherKeyIsRefused(t *testing.T) {
	e := releasing(t)
	reads(t, e, "T1", testItem(10, "z"))
	end(e, batch(t, e, someTime, "1", "2", "10"), errAway, event.ErrNotAttempted, errRefused)
	_, owned := e.ParkedRows(e.PlanPark(10), map[int16]bool{0: true}, someTime)
	require.Equal(t, 1, owned, "this row must not count as fenced")
	readFollowers(t, e, false, follower(1, 1), follower(2, 2), follower(3, 3))
	require.Equal(t, "1", ids(e.NextBatch(someTime.Add(time.Hour)).Items)[0])
}

func TestFollowersKeepTheirPlaceWhereAnotherAggregateIsPaused(t *testing.T) {
	e := releasing(t)
	e.paused.Aggregates = map[Aggregate]bool{{"x", "y"}: true}
	end(e, batch(t, e, someTime, "1", "2"), errAway, event.ErrNotAttempted)
	readFollowers(t, e, false, follower(1, 1), follower(2, 2), follower(3, 3))
	require.Equal(t, "1", ids(e.NextBatch(someTime.Add(time.Hour)).Items)[0])
}

// The topic is held and tried again while the next followers are being read.
func TestFollowersReadBehindWhatWasPutBackCountForNothing(t *testing.T) {
	e := releasing(t)
	b := batch(t, e, someTime, "1", "2")
	of, _ := e.PlanRelease() // begins
	end(e, b, event.ErrTopicUnavailable, event.ErrNotAttempted)
	e.TryHeld(someTime.Add(time.Second))
	e.Released(of, []*Item{follower(3, 3)}, nil, false) // ends
	require.Nil(t, e.NextBatch(someTime.Add(time.Hour)))
	readFollowers(t, e, false, follower(1, 1), follower(2, 2), follower(3, 3))
	batch(t, e, someTime.Add(time.Hour), "1", "2", "3")
}

// An event is read while its key's parked followers are being read. Then a batch with all of them fails.
func TestAFailedBatchKeepsFollowersInFrontOfWhatCameWhileTheyWereRead(t *testing.T) {
	e := testEngine()
	e.Adopt(Claimed{ClaimVersion: 1, Frontier: Frontier{"1:1:", 9}, Keys: []KeyRow{{OrderKey: keyA}}})
	of, _ := e.PlanRelease()
	reads(t, e, "T1", testItem(10, "a"))
	e.Released(of, []*Item{follower(1, 1)}, nil, false)
	end(e, batch(t, e, someTime, "1", "10"), errAway, event.ErrNotAttempted)
	batch(t, e, someTime.Add(time.Hour), "1", "10")
}

// An operator skips a key's head while it is being sent. The next event is refused and becomes the head. Then the old head is acknowledged.
func TestASkippedHeadThatIsSentAllTheSameLetsNobodyPassTheNewOne(t *testing.T) {
	e := testEngine(func(c *Config) { c.BatchSize = 2 })
	e.Adopt(Claimed{ClaimVersion: 1, Frontier: Frontier{"1:1:", 9}, Keys: []KeyRow{{OrderKey: keyA, Head: true}}})
	e.Obey(Control{Version: 1, Keys: []KeyRow{{OrderKey: keyA, Head: true}}}, someTime)
	head := testItem(1, "a")
	head.Parked = &Parked{State: StateRetrying, Blocks: true, Attempts: 1, Entry: 1}
	e.TakeDue([]*Item{head}, -1, someTime)
	first := batch(t, e, someTime, "1")
	e.Obey(Control{Version: 2, Keys: []KeyRow{{OrderKey: keyA}}}, someTime)
	readFollowers(t, e, true, follower(2, 2))
	end(e, batch(t, e, someTime, "2"), errRefused)
	end(e, first, nil)
	settleAll(e)
	e.ParkedRows(e.PlanPark(10), map[int16]bool{0: true}, someTime)
	of, _ := e.PlanRelease()
	require.Empty(t, of)
}

// Two aggregates share a partition key, and one is paused. If an event were parked before its predecessor was sent, the shard's next owner would
// reverse their order.
func TestAPausedAggregateWaitsForWhatIsInFrontOfItUnderItsKey(t *testing.T) {
	of := func(position int64, id string) *Item {
		i := testItem(position, "a")
		i.AggregateType, i.AggregateID = "order", id
		return i
	}
	e := testEngine()
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	e.Obey(Control{Version: 1, Aggregates: map[Aggregate]bool{{"order", "paused"}: true}}, someTime)
	reads(t, e, "T1", of(1, "x"), of(2, "paused"), of(3, "x"))
	require.Empty(t, parkedIDs(e))
	b := batch(t, e, someTime, "1")
	require.Nil(t, e.NextBatch(someTime))
	end(e, b, nil)
	require.Nil(t, e.NextBatch(someTime))
	require.Equal(t, []string{"2", "3"}, parkedIDs(e))
}

// A topic is paused with two batches in flight, and the first batch has failed. Its events are read again when the topic resumes. Events parked from
// the second batch would then be ahead of them.
func TestNothingIsParkedInFrontOfWhatAPauseHasSetAside(t *testing.T) {
	e := testEngine(func(c *Config) { c.BatchSize = 1 })
	adopt(e, Token{}, Frontier{"1:1:", 0}, 0)
	reads(t, e, "T1", testItem(1, "a"), testItem(2, "a"))
	first, second := batch(t, e, someTime, "1"), batch(t, e, someTime, "2")
	end(e, first, errAway)
	e.Obey(Control{Version: 1, Topics: map[string]bool{"orders": true}}, someTime)
	end(e, second, errRefused)
	require.Empty(t, parkedIDs(e))
}

// An operator makes a change while a key's last followers are in flight and later events wait in memory. The followers' rows still exist, but the next
// event must not be parked. It would overtake the events in memory.
func TestAKeyWhoseLastFollowersAreOnTheirWayStaysFreeWhateverOperatorsDo(t *testing.T) {
	e := testEngine(func(c *Config) { c.BatchSize = 1 })
	e.Adopt(Claimed{ClaimVersion: 1, Frontier: Frontier{"1:1:", 9}, Keys: []KeyRow{{OrderKey: keyA}}})
	e.Obey(Control{Version: 1, Keys: []KeyRow{{OrderKey: keyA}}}, someTime)
	readFollowers(t, e, false, follower(1, 1))
	first := batch(t, e, someTime, "1")
	reads(t, e, "T1", testItem(10, "a"))
	e.Obey(Control{Version: 2, Keys: []KeyRow{{OrderKey: keyA}}}, someTime)
	reads(t, e, "T2", testItem(11, "a"))
	require.Empty(t, parkedIDs(e))
	end(e, first, errRefused)
	require.Equal(t, []string{"1", "10", "11"}, parkedIDs(e))
}
