//go:build gate

package inboxstore_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAHandlerThatStaysBrokenIsQuarantinedAndAMendedOneGetsEachEventOnceInOrder(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	ids := deadLetterMany(t, store, 50)
	consumer := &projection{broken: true}
	consumer.consume(t, db)
	replayer := newReplayer(t, db, inboxstore.ReplayerConfig{})
	for round := range inboxstore.DefaultMaxReplays {
		job, err := replayer.Drive(t.Context(), begin(t, store, fast).ID)
		require.NoError(t, err)
		require.Equal(t, []int{50, 0, 0, 0, 50, 0}, []int{job.Total, job.Waiting, job.Released, job.Done, job.Failed, job.Skipped}, "round %d", round)
		require.Equal(t, "done", job.State)
	}
	plan, err := store.PlanReplay(t.Context(), fast)
	require.NoError(t, err)
	require.Zero(t, plan.Count)
	require.Equal(t, []admintype.ReplayPart{{Consumer: "projection", Topic: "orders", State: "dead", Refusal: inboxstore.RefusedQuarantined, Count: 50}}, plan.Parts)
	require.Len(t, plan.Refused, 50)
	job, err := replayer.Drive(t.Context(), begin(t, store, fast).ID)
	require.NoError(t, err)
	require.Equal(t, []int{50, 0, 50, 50}, []int{job.Total, job.Failed, job.Skipped, job.Quarantined})
	events, err := store.ReplayEvents(t.Context(), job.ID, 48, 10)
	require.NoError(t, err)
	require.Len(t, events, 2)
	require.Equal(t, ids[49], events[1].EventID)
	require.Equal(t, inboxstore.RefusedQuarantined, events[1].Detail)
	d, err := store.Show(t.Context(), "projection", ids[7])
	require.NoError(t, err)
	require.Equal(t, []int{6, 5}, []int{d.Deaths, d.Replays})

	consumer.set(false)
	overridden := fast
	overridden.Override = "the handler is mended"
	job, err = replayer.Drive(t.Context(), begin(t, store, overridden).ID)
	require.NoError(t, err)
	require.Equal(t, []int{50, 0, 0}, []int{job.Done, job.Failed, job.Skipped})
	require.Len(t, consumer.handled, 50)
	require.Equal(t, byKey(ids), byKey(consumer.all()))
	var audits, begun int
	require.NoError(t, db.QueryRow("select count(*) from millrace.audit where action = 'inbox.replay' and actor = 'ann'").Scan(&audits))
	require.NoError(t, db.QueryRow("select count(*) from millrace.audit where action = 'inbox.replay.begin'").Scan(&begun))
	require.Equal(t, []int{300, 7}, []int{audits, begun})
}

func TestAReplayStopsWhenTooManyFailAndGoesOnWhenItIsResumed(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetterMany(t, store, 40)
	consumer := &projection{broken: true}
	consumer.consume(t, db)
	replayer := newReplayer(t, db, inboxstore.ReplayerConfig{MaxInFlight: 2})
	request := fast
	request.MaxErrorRatio, request.MinResults = 0.5, 10
	job, err := replayer.Drive(t.Context(), begin(t, store, request).ID)
	require.ErrorIs(t, err, inboxstore.ErrReplayStopped)
	require.ErrorContains(t, err, "failed again")
	require.Equal(t, "stopped", job.State)
	require.GreaterOrEqual(t, job.Failed, 10)
	require.Less(t, job.Failed, 20)
	require.Equal(t, 40-job.Failed, job.Waiting)
	require.Zero(t, job.Released)

	_, err = replayer.Drive(t.Context(), job.ID)
	require.ErrorIs(t, err, inboxstore.ErrReplayStopped)
	consumer.set(false)
	_, err = store.ResumeReplay(t.Context(), job.ID, 0, operator, false)
	require.NoError(t, err)
	_, err = store.ResumeReplay(t.Context(), job.ID, 0, operator, false)
	require.ErrorIs(t, err, inboxstore.ErrNotStopped)
	failed := job.Failed
	job, err = replayer.Drive(t.Context(), job.ID)
	require.NoError(t, err)
	require.Equal(t, []int{40 - failed, failed}, []int{job.Done, job.Failed})
	again, err := replayer.Drive(t.Context(), job.ID)
	require.NoError(t, err, "it is done")
	require.Equal(t, job, again)
}

func TestADriverThatDiesIsFollowedByAnotherAndEveryEventIsReleasedOnce(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"postgres", "pgx"} {
		t.Run(driver, func(t *testing.T) {
			migrated, dsn := testkit.MigratedDatabase(t)
			store, err := inboxstore.NewStore(migrated, inboxstore.Config{})
			require.NoError(t, err)
			ids := deadLetterMany(t, store, 60)
			consumer := &projection{rest: make(chan struct{})}
			goOn := sync.OnceFunc(func() { close(consumer.rest) })
			defer goOn()
			consumer.consume(t, migrated)
			job := begin(t, store, fast)

			// The first replayer loses its connections without warning, in the middle of the replay.
			db := testkit.Open(t, driver, dsn)
			doomed := newReplayer(t, db, inboxstore.ReplayerConfig{Lease: 600 * time.Millisecond, MaxInFlight: 7})
			died := make(chan error, 1)
			go func() {
				_, err := doomed.Drive(context.Background(), job.ID)
				died <- err
			}()
			testkit.Eventually(t, func() bool {
				report, err := store.ReplayJob(t.Context(), job.ID)
				require.NoError(t, err)
				return report.Done >= 10
			}, patience, 2*time.Millisecond)
			require.NoError(t, db.Close())
			require.Error(t, <-died)
			report, err := store.ReplayJob(t.Context(), job.ID)
			require.NoError(t, err)
			require.Positive(t, report.Waiting)
			goOn()

			other := newReplayer(t, migrated, inboxstore.ReplayerConfig{SearchInterval: 20 * time.Millisecond})
			_, err = other.Drive(t.Context(), job.ID)
			require.ErrorIs(t, err, inboxstore.ErrReplayHeld)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var running sync.WaitGroup
			running.Go(func() { other.Run(ctx, watermill.NopLogger{}) })
			testkit.Eventually(t, func() bool {
				report, err = store.ReplayJob(t.Context(), job.ID)
				require.NoError(t, err)
				return report.State == "done"
			}, patience, 10*time.Millisecond)
			cancel()
			running.Wait()
			require.Equal(t, []int{60, 0, 0}, []int{report.Done, report.Failed, report.Skipped})
			require.Equal(t, byKey(ids), byKey(consumer.all()))
			var mostReplays, audits int
			require.NoError(t, migrated.QueryRow("select max(replays) from millrace.inbox").Scan(&mostReplays))
			require.NoError(t, migrated.QueryRow("select count(*) from millrace.audit where action = 'inbox.replay'").Scan(&audits))
			require.Equal(t, []int{1, 60}, []int{mostReplays, audits})
		})
	}
}
