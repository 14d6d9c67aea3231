package inboxstore_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// projection is the consumer whose events died: its handler fails until it is mended.
type projection struct {
	mu      sync.Mutex
	broken  bool
	handled []string
	rest    chan struct{} // those after the tenth wait for it, unless nil
}

func (p *projection) handle(msg *message.Message) ([]*message.Message, error) {
	if p.rest != nil && len(p.all()) >= 10 {
		<-p.rest
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.broken {
		return nil, errEffect
	}
	p.handled = append(p.handled, msg.UUID)
	return nil, nil
}

func (p *projection) all() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.handled)
}

func (p *projection) set(broken bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.broken = broken
}

// consume handles replayed events until the test ends.
func (p *projection) consume(t *testing.T, db *sql.DB) {
	t.Helper()
	_, messages := subscribe(t, db, inbox.SubscriberConfig{PollInterval: 5 * time.Millisecond})
	handler := middleware.DeadLetter{DB: db, Consumer: "projection"}.Middleware(middleware.Dedup{DB: db, Consumer: "projection"}.Middleware(p.handle))
	var consuming sync.WaitGroup
	consuming.Go(func() {
		for msg := range messages {
			if _, err := handler(msg); err != nil {
				msg.Nack()
			} else {
				msg.Ack()
			}
		}
	})
	t.Cleanup(consuming.Wait) // before the subscriber is closed its context has ended
}

func newReplayer(t *testing.T, db *sql.DB, config inboxstore.ReplayerConfig) *inboxstore.Replayer {
	t.Helper()
	config.PollInterval = 10 * time.Millisecond
	store, err := inboxstore.NewStore(db, inboxstore.Config{})
	require.NoError(t, err)
	return store.Replayer(config)
}

// deadLetterMany dead-letters n events of five keys, and returns their ids in order.
func deadLetterMany(t *testing.T, store *inboxstore.Store, n int) (ids []string) {
	t.Helper()
	for i := range n {
		e := paid(fmt.Sprintf("e-%03d", i))
		e.Delivery.Key, e.Delivery.Offset = fmt.Appendf(nil, "key-%d", i%5), int64(i)
		deadLetter(t, store, e)
		ids = append(ids, e.ID)
	}
	return ids
}

// byKey are the events of each of the five keys in their order.
func byKey(ids []string) [5][]string {
	var keys [5][]string
	for _, id := range ids {
		var n int
		_, _ = fmt.Sscanf(id, "e-%d", &n)
		keys[n%5] = append(keys[n%5], id)
	}
	return keys
}

var fast = admintype.ReplayRequest{
	Filter: admintype.Filter{Consumer: "projection"}, PerSecond: 10_000, MaxErrorRatio: 1,
}

func begin(t *testing.T, store *inboxstore.Store, request admintype.ReplayRequest) admintype.ReplayJob {
	t.Helper()
	job, err := store.BeginReplay(t.Context(), request, confirmation.Any, operator)
	require.NoError(t, err)
	return job
}

func TestAReplayLeavesAloneWhatOthersHaveChangedSinceItWasSelected(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	ids := deadLetterMany(t, store, 6)
	job := begin(t, store, fast)
	// One event is in another replay, one died there, one is closed and one is gone. Deduplication takes care of events
	// that are done.
	require.NoError(t, store.Replay(t.Context(), "projection", ids[0], operator))
	testkit.Exec(t, db, "update millrace.inbox set deaths = 2, replays = 1 where event_id = $1", ids[1])
	_, err := store.Discard(t.Context(), inboxstore.Operation{Events: []inbox.Ref{{Consumer: "projection", EventID: ids[2]}}}, operator)
	require.NoError(t, err)
	testkit.Exec(t, db, "delete from millrace.inbox where event_id = $1", ids[3])
	testkit.Exec(t, db, "update millrace.inbox set state = 'done' where event_id = $1", ids[4])
	consumer := &projection{}
	consumer.consume(t, db)
	report, err := newReplayer(t, db, inboxstore.ReplayerConfig{}).Drive(t.Context(), job.ID)
	require.NoError(t, err)
	require.Equal(t, []int{1, 0, 5}, []int{report.Done, report.Failed, report.Skipped})
	events, err := store.ReplayEvents(t.Context(), job.ID, 0, 10)
	require.NoError(t, err)
	details := []string{}
	for _, e := range events {
		details = append(details, e.Detail)
	}
	require.Subset(t, []string{"is parked", "is done"}, details[:1])
	require.Equal(t, []string{"replayed by somebody else", "is discarded", "unknown", "is done", ""}, details[1:])
	d, err := store.Show(t.Context(), "projection", ids[1])
	require.NoError(t, err)
	require.Equal(t, []any{"dead", 1}, []any{d.State, d.Replays})
}

// A process of 0.4.0 skips a replayed event that it has no route for.
func TestAReplayDoesNotCountASkipAsDone(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetterMany(t, store, 1)
	job := begin(t, store, fast)
	testkit.Exec(t, db, "update millrace.inbox set state = 'done', skip = 'open', replay_id = $1", job.ID)
	testkit.Exec(t, db, "update millrace.replay_event set result = 'released', at = now(); update millrace.replay set state = 'stopped'")
	job, err := store.ReplayJob(t.Context(), job.ID)
	require.NoError(t, err)
	require.Equal(t, 1, job.Skipped)

	testkit.Exec(t, db, "update millrace.replay set state = 'running'")
	job, err = newReplayer(t, db, inboxstore.ReplayerConfig{}).Drive(t.Context(), job.ID)
	require.NoError(t, err)
	require.Equal(t, 1, job.Skipped)
}

func TestAReplayReleasesNoFasterThanItMay(t *testing.T) {
	store, db := newStore(t)
	deadLetterMany(t, store, 11)
	(&projection{}).consume(t, db)
	request := fast
	request.PerSecond = 20
	began := time.Now()
	_, err := newReplayer(t, db, inboxstore.ReplayerConfig{}).Drive(t.Context(), begin(t, store, request).ID)
	require.NoError(t, err)
	require.GreaterOrEqual(t, time.Since(began), 500*time.Millisecond)
}

func TestNoMoreEventsAreInFlightThanAllowed(t *testing.T) {
	store, db := newStore(t)
	deadLetterMany(t, store, 9)
	job := begin(t, store, fast)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var driving sync.WaitGroup
	replayer := newReplayer(t, db, inboxstore.ReplayerConfig{MaxInFlight: 4})
	driving.Go(func() { _, _ = replayer.Drive(ctx, job.ID) })
	released := func() int {
		report, err := store.ReplayJob(t.Context(), job.ID)
		require.NoError(t, err)
		return report.Released
	}
	require.Eventually(t, func() bool { return released() == 4 }, patience, 5*time.Millisecond)
	for began := time.Now(); time.Since(began) < 100*time.Millisecond; { // not in the background, where the last look could outlive the test
		require.Equal(t, 4, released())
	}
	cancel()
	driving.Wait()
}

func TestTwoDriversOfOneReplayReleaseNothingTwice(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetterMany(t, store, 40)
	job := begin(t, store, fast)
	// The lease of the first is taken away while it works, as after a pause of its process.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var driving sync.WaitGroup
	first, lost := newReplayer(t, db, inboxstore.ReplayerConfig{Lease: 3 * time.Second}), error(nil)
	driving.Go(func() { _, lost = first.Drive(ctx, job.ID) })
	require.Eventually(t, func() bool {
		n, err := db.Exec("update millrace.replay set lease_until = null where id = $1 and lease_until is not null", job.ID)
		require.NoError(t, err)
		changed, _ := n.RowsAffected()
		return changed == 1
	}, patience, time.Millisecond)
	(&projection{}).consume(t, db)
	report, err := newReplayer(t, db, inboxstore.ReplayerConfig{Lease: time.Second}).Drive(t.Context(), job.ID)
	require.NoError(t, err)
	require.Equal(t, 40, report.Done)
	driving.Wait()
	require.ErrorIs(t, lost, inboxstore.ErrReplayHeld)
	require.Equal(t, 40, testkit.Scan[int](t, db, "select count(*) from millrace.audit where action = 'inbox.replay'"))
}

func TestResultsNotedByAFormerDriverOfAReplayAreCounted(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetterMany(t, store, 3)
	job := begin(t, store, fast)
	done := make(chan error, 1)
	var report admintype.ReplayJob
	replayer := newReplayer(t, db, inboxstore.ReplayerConfig{})
	go func() {
		var err error
		report, err = replayer.Drive(t.Context(), job.ID)
		done <- err
	}()
	// A replayer may still record results just after losing its lease, because it has not noticed the loss yet.
	require.Eventually(t, func() bool {
		testkit.Exec(t, db, "update millrace.replay_event set result = 'done' where replay_id = $1 and result = 'released'", job.ID)
		select {
		case err := <-done:
			require.NoError(t, err)
			return true
		default:
			return false
		}
	}, patience, 5*time.Millisecond)
	require.Equal(t, []int{3, 0, 0}, []int{report.Done, report.Failed, report.Skipped})
}

func TestTheEndOfItsContextLeavesAReplayForOthersAtOnce(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetterMany(t, store, 3)
	job := begin(t, store, fast)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	replayer := newReplayer(t, db, inboxstore.ReplayerConfig{})
	go func() {
		_, err := replayer.Drive(ctx, job.ID)
		done <- err
	}()
	require.Eventually(t, func() bool {
		report, err := store.ReplayJob(t.Context(), job.ID)
		require.NoError(t, err)
		return report.Released == 3
	}, patience, 5*time.Millisecond)
	cancel()
	require.ErrorIs(t, <-done, context.Canceled)
	report, err := store.ReplayJob(t.Context(), job.ID)
	require.NoError(t, err)
	require.Equal(t, "running", report.State)
	require.False(t, report.Driven)
	(&projection{}).consume(t, db)
	report, err = newReplayer(t, db, inboxstore.ReplayerConfig{}).Drive(t.Context(), job.ID)
	require.NoError(t, err)
	require.Equal(t, 3, report.Done)
}

func TestAReplayerThatIsStoppedWhileItWritesItsLeaseGivesItBack(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]string{"taking": "null", "renewing": "not null"} {
		t.Run(name, func(t *testing.T) {
			store, db := newStore(t)
			deadLetterMany(t, store, 1)
			job := begin(t, store, fast)
			// The trigger ignores a cancellation, so the statement commits although its context has ended.
			testkit.Exec(t, db, `
				create function hold() returns trigger language plpgsql as $$
				begin perform pg_advisory_xact_lock(1); return new; exception when query_canceled then return new; end $$;
				create trigger hold before update on millrace.replay for each row
				when (old.lease_until is `+before+` and new.lease_until > coalesce(old.lease_until, '-infinity')) execute function hold()`)
			holder := testkit.Begin(t, db)
			testkit.Exec(t, holder, "select pg_advisory_xact_lock(1)")

			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error, 1)
			replayer := newReplayer(t, db, inboxstore.ReplayerConfig{Lease: 300 * time.Millisecond})
			go func() {
				_, err := replayer.Drive(ctx, job.ID)
				done <- err
			}()
			testkit.AwaitLocks(t, db, 1)
			cancel() // from now on, the replayer waits only postgres.LastWords
			require.NoError(t, holder.Rollback())

			require.ErrorIs(t, <-done, context.Canceled)
			require.True(t, testkit.Scan[bool](t, db, "select lease_until is null from millrace.replay for update"))
		})
	}
}

// looping lets a Replayer be closed.
type looping struct {
	*loop.Loop
	replayer *inboxstore.Replayer
}

func (l looping) Run(ctx context.Context) {
	l.Loop.Run(ctx, func(ctx context.Context) { l.replayer.Run(ctx, watermill.NopLogger{}) })
}

func (l looping) Close() error {
	l.Loop.Close()
	return nil
}

// After Run, the next replayer must not have to wait for a lease to expire.
func TestClosingAReplayerWaitsUntilItsReplaysAreGivenBack(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetterMany(t, store, 3)
	job := begin(t, store, fast)
	entered, leave := make(chan struct{}), make(chan struct{})
	var holding sync.WaitGroup
	t.Cleanup(holding.Wait)
	holding.Go(func() { // the events wait for a consumer, and the giving back for the row
		defer close(entered)
		for released := 0; released < 3 && t.Context().Err() == nil; {
			_ = db.QueryRow("select count(*) from millrace.replay_event where result = 'released'").Scan(&released)
		}
		tx, err := db.Begin()
		if err == nil {
			_, err = tx.Exec("select from millrace.replay for update")
			holding.Go(func() {
				select {
				case <-leave:
				case <-t.Context().Done():
				}
				_ = tx.Rollback()
			})
		}
		assert.NoError(t, err)
	})
	testkit.CloseAtWork(t, looping{loop.New(), newReplayer(t, db, inboxstore.ReplayerConfig{})}, entered, leave)
	report, err := store.ReplayJob(t.Context(), job.ID)
	require.NoError(t, err)
	require.Equal(t, []any{"running", false, 3}, []any{report.State, report.Driven, report.Released})
}
