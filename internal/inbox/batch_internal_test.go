package inbox

import (
	"context"
	"database/sql"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// Only the first waiting event has a timer. If that event leaves, the next event must not wait for ever.
func TestAnEventDepartsInTimeWhenTheOneBeforeItHasLeft(t *testing.T) {
	t.Parallel()
	b, err := NewBatch(nil, BatchConfig{Size: 60, Wait: 200 * time.Millisecond})
	require.NoError(t, err)
	first, second := newMember(t.Context(), Event{ID: "a"}, Limits{}), newMember(t.Context(), Event{ID: "b"}, Limits{})
	second.since = first.since.Add(200 * time.Millisecond)
	b.scheduler.join(first)
	b.scheduler.join(second)
	b.scheduler.leave(first)
	testkit.Await(t, second.finished, 20*time.Second, "the second still waits") // alone, so that no database is needed
}

func TestALoneEventStartsWithoutATimerAndOthersGatherBehindThreeTransactions(t *testing.T) {
	b, err := NewBatch(nil, BatchConfig{Size: 60})
	require.NoError(t, err)
	for range 3 {
		require.True(t, b.scheduler.startSingle(&Event{}, 3))
	}
	require.False(t, b.scheduler.startSingle(&Event{}, 3))
	b.scheduler.endSingle()

	next := newMember(t.Context(), Event{ID: "a"}, Limits{})
	next.since = next.since.Add(time.Hour) // no timer can start it
	b.scheduler.join(next)
	testkit.Await(t, next.finished, 20*time.Second, "the event waits although a transaction has ended")
}

// hasRoom reports whether n waiting events would start at once.
func hasRoom(s *scheduler, n int) bool { return s.loadWith(&Event{}, n).patience() == 0 }

func TestAFurtherTransactionWaitsForItsShareOfABacklog(t *testing.T) {
	backlog := &scheduler{shape: shape{size: 60, widest: 16}, running: 15, sharing: 15 * 30}
	require.False(t, hasRoom(backlog, 29))
	require.True(t, hasRoom(backlog, 30))
	fewKeys := &scheduler{shape: shape{size: 60, widest: 16}, single: 15}
	require.True(t, hasRoom(fewKeys, 1))
}

func TestQuickEffectsOpenFurtherTransactionsOnlyForFullBatches(t *testing.T) {
	b := &scheduler{shape: shape{size: 60, widest: 16}, running: 3, sharing: 3 * 30}
	for range 1000 {
		b.notePace(true)
	}
	for range maxQuickLead {
		require.False(t, hasRoom(b, 59))
		require.True(t, hasRoom(b, 60))
		b.notePace(false)
	}
	require.True(t, hasRoom(b, 6), "effects that have become slow spread again")

	fewKeys := &scheduler{shape: shape{size: 60, widest: 16}, running: 3, sharing: 3 * 10}
	fewKeys.notePace(true)
	require.True(t, hasRoom(fewKeys, 2))
}

func TestAnEventPassesThreeBatchesThatHangAfterQuickOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &scheduler{runner: &runner{}, shape: shape{size: 60, widest: 16}, running: 3, sharing: 3 * 2, quickLead: maxQuickLead}
		m := newMember(t.Context(), Event{ID: "a"}, Limits{})
		b.join(m)
		<-m.finished // alone, so that no database is needed
		require.Equal(t, fillWait, time.Since(m.since))
	})
}

func TestABatchLearnsWhetherItsEffectsAreQuick(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	leadAfter := func(t *testing.T, ids ...string) int {
		store, err := NewStore(testkit.Open(t, "postgres", dsn), Config{})
		require.NoError(t, err)
		b, err := NewBatch(store, BatchConfig{Size: len(ids), Wait: time.Hour})
		require.NoError(t, err)
		b.scheduler.sharing = 100 // a backlog
		var calls errgroup.Group
		for _, id := range ids {
			calls.Go(func() error {
				e := Event{Consumer: "billing", ID: id, Delivery: event.Delivery{Topic: "orders"}}
				_, err := b.Once(t.Context(), e, func(ctx context.Context, tx *sql.Tx) error {
					_, err := tx.ExecContext(ctx, "select pg_sleep(0.001)")
					return err
				})
				return err
			})
		}
		require.NoError(t, calls.Wait())
		return b.scheduler.quickLead
	}
	require.Zero(t, leadAfter(t, "a", "b"))
	synctest.Test(t, func(t *testing.T) { // its clock stands still during a statement
		require.Equal(t, 1, leadAfter(t, "c", "d"))
		require.Zero(t, leadAfter(t, "a", "b"), "duplicates say nothing about effects")
	})
}

func TestLostRacesNarrowBatchesBeforeTheyShrinkThem(t *testing.T) {
	b := &shape{largest: 60, size: 60, widest: 16}
	both := func() [2]int { return [2]int{b.width(), b.size} }
	b.giveWay(30, 16)
	require.Equal(t, [2]int{8, 60}, both())
	for range 15 {
		b.giveWay(30, 16)
	}
	require.Equal(t, [2]int{3, 60}, both(), "these batches were open together")
	for range 3 {
		b.giveWay(60, 3)
	}
	require.Equal(t, [2]int{3, 30}, both())
	for b.size < 60 {
		require.Equal(t, 3, b.width())
		b.resize(b.size, b.size, 0)
	}
	for range 6 * calmBatches {
		b.resize(60, 60, 0)
	}
	require.Equal(t, [2]int{16, 60}, both())
}

func TestAfterManyLostRacesEventsRunAloneForAWhile(t *testing.T) {
	b, err := NewBatch(nil, BatchConfig{Size: 60})
	require.NoError(t, err)
	for range 15 {
		b.scheduler.shape.giveWay(b.scheduler.shape.size, 3)
		require.True(t, b.scheduler.startSingle(&Event{}, 16))
	}
	for range 15 * calmBatches {
		require.Equal(t, 1, b.scheduler.shape.size)
		require.True(t, b.scheduler.startSingle(&Event{}, 16))
		b.scheduler.endSingle()
	}
	require.Equal(t, 2, b.scheduler.shape.size)
}

func TestBatchesThatRunOutOfTimeShrinkUntilTheyFit(t *testing.T) {
	b := &shape{size: 60, widest: 16}
	b.resize(30, 1, 0)
	require.Equal(t, 45, b.size, "one slow effect changes little")
	for range 16 {
		b.resize(30, 20, 0)
	}
	require.Equal(t, 15, b.size)
}

func TestOnlyBriefEffectsOfEventsJustFetchedGather(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s scheduler
		fresh, lagging := &Event{}, &Event{}
		fresh.Terms.Fetched, lagging.Terms.Fetched = time.Now(), time.Now().Add(-time.Second)
		require.Zero(t, s.loadWith(fresh, 1).burst, "no effect has run yet")
		s.noteEffect(time.Now().Add(-2 * time.Millisecond))
		require.Equal(t, 12, s.loadWith(fresh, 1).burst)
		require.Zero(t, s.loadWith(lagging, 1).burst)
		s.noteEffect(time.Now().Add(-time.Second))
		require.Zero(t, s.loadWith(fresh, 1).burst)
	})
}
