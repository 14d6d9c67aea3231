package inboxstore_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAReplayTakesEffectOnlyWhileItsEventIsParked(t *testing.T) {
	t.Parallel()
	store, _ := newStore(t)
	e := paid("e-1")
	e.Replayed = true
	effects := 0
	handle := func() inbox.Outcome {
		outcome, err := store.Once(t.Context(), e, inbox.Limits{}, func(context.Context, *sql.Tx) error { effects++; return nil })
		require.NoError(t, err)
		return outcome
	}
	giveUp := func() inbox.Outcome {
		outcome, err := store.Bury(t.Context(), e, inbox.Death{LastError: "again"}, func(context.Context, *sql.Tx, int) error { effects++; return nil })
		require.NoError(t, err)
		return outcome
	}
	untouched := func() {
		t.Helper()
		effects = 0
		require.Equal(t, inbox.Duplicate, handle())
		require.Equal(t, inbox.Duplicate, giveUp())
		require.Zero(t, effects)
	}
	untouched() // there is no row
	deadLetter(t, store, paid("e-1"))
	untouched() // dead
	require.NoError(t, store.Replay(t.Context(), "projection", "e-1", operator))
	require.Equal(t, inbox.Applied, giveUp())
	d, err := store.Show(t.Context(), "projection", "e-1")
	require.NoError(t, err)
	require.Equal(t, 2, d.Deaths)
	require.Equal(t, "first", d.FirstError)
	require.Equal(t, "again", d.LastError)
	untouched() // dead again

	require.NoError(t, store.Replay(t.Context(), "projection", "e-1", operator))
	require.Equal(t, inbox.Applied, handle())
	untouched() // done
	d, err = store.Show(t.Context(), "projection", "e-1")
	require.NoError(t, err)
	require.Equal(t, "done", d.State)
	require.Nil(t, d.Headers)
	require.Equal(t, 2, d.Replays)
}

func TestAReplayInProgressElsewhereIsWaitedForAndNotRepeated(t *testing.T) {
	t.Parallel()
	store, _ := newStore(t)
	deadLetter(t, store, paid("e-1"))
	require.NoError(t, store.Replay(t.Context(), "projection", "e-1", operator))
	e := paid("e-1")
	e.Replayed = true
	type end struct {
		outcome inbox.Outcome
		err     error
	}
	second := make(chan end, 1)
	outcome, err := store.Once(t.Context(), e, inbox.Limits{}, func(context.Context, *sql.Tx) error {
		go func() {
			outcome, err := store.Once(t.Context(), e, inbox.Limits{}, func(context.Context, *sql.Tx) error { panic("handled twice") })
			second <- end{outcome, err}
		}()
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, inbox.Applied, outcome)
	require.Equal(t, end{inbox.Duplicate, nil}, <-second)
}

func TestAReplayRefusesWhatIsOlderThanTheDedupWindowUnlessOverridden(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	ids := deadLetterMany(t, store, 2)
	testkit.Exec(t, db, "update millrace.inbox set created_at = now() - interval '15 days' where event_id = $1", ids[0])
	named := fast
	named.Events = []inbox.Ref{{Consumer: "projection", EventID: ids[0]}, {Consumer: "projection", EventID: "absent"}, {Consumer: "projection", EventID: ids[0]}}
	plan, err := store.PlanReplay(t.Context(), named)
	require.NoError(t, err)
	require.Zero(t, plan.Count)
	require.Equal(t, []string{inboxstore.RefusedTooOld, inboxstore.RefusedUnknown}, []string{plan.Refused[0].Detail, plan.Refused[1].Detail})
	patient, err := inboxstore.NewStore(db, inboxstore.Config{DedupWindow: 16 * 24 * time.Hour})
	require.NoError(t, err)
	plan, err = patient.PlanReplay(t.Context(), named)
	require.NoError(t, err)
	require.Equal(t, 1, plan.Count)
	named.Override = "its effect is looked at by hand"
	job := begin(t, store, named)
	require.Equal(t, []int{2, 1, 1}, []int{job.Total, job.Waiting, job.Skipped})
	require.Equal(t, "its effect is looked at by hand", job.Override)
}

func TestAReplayRefusesASecondPayloadOfAnEventUnlessOverridden(t *testing.T) {
	t.Parallel()
	store, _ := newStore(t)
	deadLetter(t, store, paid("e-1"))
	deadLetter(t, store, paid("mismatch:1"))
	all := fast
	plan, err := store.PlanReplay(t.Context(), all)
	require.NoError(t, err)
	require.Equal(testkit.Promise(t), 1, plan.Count)
	require.Equal(t, []string{"mismatch:1", inboxstore.RefusedMismatch}, []string{plan.Refused[0].EventID, plan.Refused[0].Detail})
	all.Override = "it is another event"
	require.Equal(t, 2, begin(t, store, all).Waiting)
}

func TestABadReplayIsRefusedBeforeAnythingIsWritten(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetterMany(t, store, 2)
	for name, request := range map[string]admintype.ReplayRequest{
		"PerSecond": {PerSecond: -1}, "MaxErrorRatio": {MaxErrorRatio: 1.1},
		"MinResults": {MinResults: -1}, "Override": {Override: "\x00"}, "Events": {Selection: admintype.Selection{Events: []inbox.Ref{}}},
	} {
		require.ErrorContains(t, request.Validate(), name)
	}
	_, err := store.BeginReplay(t.Context(), admintype.ReplayRequest{}, confirmation.Of("another"), operator)
	require.ErrorContains(t, err, "2 would change, not 1")
	require.ErrorIs(t, err, confirmation.ErrChanged)
	_, err = store.BeginReplay(t.Context(), admintype.ReplayRequest{}, confirmation.Any, inbox.By{})
	require.ErrorContains(t, err, "Reason")
	nothing := admintype.ReplayRequest{Filter: admintype.Filter{Topic: "absent"}}
	_, err = store.BeginReplay(t.Context(), nothing, confirmation.Any, operator)
	require.ErrorIs(t, err, inbox.ErrNotFound)
	_, err = store.BeginReplay(t.Context(), nothing, confirmation.Of("another"), operator)
	require.ErrorIs(t, err, confirmation.ErrChanged)
	for _, id := range []string{"", "nonsense", uuid.NewString()} {
		_, err = store.ReplayJob(t.Context(), id)
		require.ErrorIs(t, err, inbox.ErrNotFound)
	}
	require.Zero(t, testkit.Scan[int](t, db, "select (select count(*) from millrace.replay) + (select count(*) from millrace.audit)"))
}

func TestAReplayOfAPlanIsRefusedIfAsManyOtherEventsMatch(t *testing.T) {
	t.Parallel()
	store, _ := newStore(t)
	deadLetter(t, store, paid("seen"))
	plan, err := store.PlanReplay(t.Context(), admintype.ReplayRequest{})
	require.NoError(t, err)
	_, err = store.Discard(t.Context(), inboxstore.Operation{}, operator)
	require.NoError(t, err)
	deadLetter(t, store, paid("unseen"))
	_, err = store.BeginReplay(t.Context(), admintype.ReplayRequest{}, plan.Confirm, operator)
	require.ErrorIs(t, err, confirmation.ErrChanged)
}
