package admin_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestAReplayThatWaitsIsStoppedContinuedAndCancelled(t *testing.T) {
	t.Parallel()
	owner, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, owner, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers)
		select 'billing', n, 'dead', 'orders', '', '{}' from generate_series(1, 5) n`)
	ctx, db, by := t.Context(), testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Operator)), inbox.By{Actor: "ann", Reason: "why"}
	store, err := inboxstore.NewStore(db, inboxstore.Config{})
	require.NoError(t, err)
	replayer := store.Replayer(inboxstore.ReplayerConfig{MaxInFlight: 2, PollInterval: 5 * time.Millisecond, Lease: time.Hour})
	control, err := admin.New(db, admin.Config{}, nil)
	require.NoError(t, err)
	replay, err := store.BeginReplay(ctx, admintype.ReplayRequest{PerSecond: 1e6}, confirmation.Any, by)
	require.NoError(t, err)
	const dead = "select count(*) from millrace.inbox where state = 'dead'"
	ended := make(chan error, 1)
	driveUntil := func(query string, want int) {
		go func() {
			_, err := replayer.Drive(ctx, replay.ID)
			ended <- err
		}()
		require.Eventually(t, func() bool { return testkit.Scan[int](t, owner, query) == want }, time.Minute, 5*time.Millisecond)
	}

	driveUntil(dead, 3)
	preview, err := control.StopJob(replay.ID).Preview(ctx)
	require.NoError(t, err)
	require.Equal(t, "running", preview.Report.State)
	j, err := control.StopJob(replay.ID).Apply(ctx, preview.Confirm, by)
	require.NoError(t, err)
	require.Equal(t, []any{"stopped", "billing", int64(2), int64(5)}, []any{j.State, j.Subject, j.Done, j.Total})
	require.ErrorIs(t, testkit.Receive(t, ended), inboxstore.ErrReplayStopped)
	testkit.Exec(t, owner, "update millrace.inbox set state = 'done', due_at = null where state = 'parked'")
	replay, err = store.ReplayJob(ctx, replay.ID)
	require.NoError(t, err)
	require.Equal(t, []any{"ann", 2, 0}, []any{replay.StoppedBy, replay.Done, replay.Released}, "results after the stop count")

	_, err = store.ResumeReplay(ctx, replay.ID, 0, by, false)
	require.NoError(t, err)
	require.NoError(t, store.Pause(ctx, "another", by, false))
	_, err = store.ResumeReplay(ctx, replay.ID, 0, by, false)
	require.ErrorIs(t, err, inboxstore.ErrNotStopped, "it does not wait for that pause")
	require.NoError(t, store.Pause(ctx, "billing", by, false))
	driveUntil("select count(*) from millrace.replay_event where result = 'done'", 2)
	j, err = control.CancelJob(replay.ID).Apply(ctx, admin.Any, by)
	require.NoError(t, err)
	require.NoError(t, testkit.Receive(t, ended))
	require.Equal(t, 3, testkit.Scan[int](t, owner, dead), "a later pause holds the replay")
	_, err = store.ResumeReplay(ctx, replay.ID, 0, by, false)
	require.ErrorIs(t, err, inboxstore.ErrNotStopped)
	_, err = control.CancelJob(replay.ID).Apply(ctx, admin.Any, by)
	require.Equal(t, admin.Conflict, admin.KindOf(err))

	next, err := store.BeginReplay(ctx, admintype.ReplayRequest{}, confirmation.Any, by)
	require.NoError(t, err)
	jobs, err := control.Jobs(ctx, 10)
	require.NoError(t, err)
	require.Equal(t, []any{next.ID, int64(3), j}, []any{jobs[0].ID, jobs[0].Total, jobs[1]})
	require.Equal(t, []any{"cancelled", int64(2)}, []any{j.State, j.Done})
}
