package chores_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/calls"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/stuck"
	"github.com/millrace-go/millrace/internal/admin/timers"
	"github.com/millrace-go/millrace/internal/chores"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestADismissalIsConfirmedOnlyForThePreviewedEvents(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, skip, unrouted_type)
		values ('audit', 'a', 'done', 'orders', '', 'open', 'paid'), ('billing', 'a', 'done', 'orders', '', 'open', 'paid')`)
	store, err := inboxstore.NewStore(db, inboxstore.Config{})
	require.NoError(t, err)
	ctx, by := t.Context(), inbox.By{Actor: "ann", Reason: "why"}
	audit := chores.Dismiss(store, inboxstore.Skips{Consumer: "audit", Topic: "orders"})
	preview, err := audit.Preview(ctx)
	require.NoError(t, err)

	_, err = chores.Dismiss(store, inboxstore.Skips{Consumer: "billing", Topic: "orders"}).Apply(ctx, preview.Confirm, by)
	require.ErrorIs(t, err, admin.ErrChanged, "another consumer has skipped the same event")
	testkit.Exec(t, db, "update millrace.inbox set event_id = 'b' where consumer = 'audit'")
	_, err = audit.Apply(ctx, preview.Confirm, by)
	require.ErrorIs(t, err, admin.ErrChanged, "as many other events")
	require.Equal(t, 2, testkit.Scan[int](t, db, "select count(*) from millrace.inbox where skip = 'open'"))

	preview, err = audit.Preview(ctx)
	require.NoError(t, err)
	dismissed, err := audit.Apply(ctx, preview.Confirm, by)
	require.NoError(t, err)
	require.EqualValues(t, 1, dismissed)
	require.Equal(t, "billing", testkit.Scan[string](t, db, "select string_agg(consumer, ' ') from millrace.inbox where skip = 'open'"))
}

// No change has a database, so one that passed the check would panic.
func TestAChangeRefusesACountAndTheConfirmationOfAsManyOthers(t *testing.T) {
	refusesOthers(t, func(n int64) chores.Change[[]timers.Timer] {
		return chores.CancelTimers(nil, "", []timers.Timer{{ID: n}})
	})
	refusesOthers(t, func(n int64) chores.Change[[]timers.Series] {
		return chores.ForgetSeries(nil, "", timers.Series{Key: fmt.Sprint(n)})
	})
	refusesOthers(t, func(n int64) chores.Change[[]calls.Call] {
		return chores.RecordOutcome(nil, "", []calls.Call{{EventID: "a", Step: fmt.Sprint(n)}}, nil, false)
	})
	refusesOthers(t, func(n int64) chores.Change[[]stuck.Event] {
		return chores.SetAside(nil, "", stuck.Event{Consumer: fmt.Sprint(n), EventID: "a"}, time.Second)
	})
}

func refusesOthers[R any](t *testing.T, of func(int64) chores.Change[R]) {
	t.Helper()
	preview, err := of(1).Preview(t.Context())
	require.NoError(t, err)
	for _, confirm := range []string{preview.Confirm, "1", ""} {
		_, err = of(2).Apply(t.Context(), confirm, inbox.By{Actor: "ann", Reason: "why"})
		require.ErrorIs(t, err, admin.ErrChanged)
	}
}
