package inbox_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestEachWayIntoTheInboxRefusesAnEventThatMayBePassedOn(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 4})
	events := some(4)
	events[1].ID = header.AssignID()
	first := events[1]
	first.Delivery.Topic = "first"
	_, err := r.store.Once(t.Context(), first, inbox.Limits{}, func(context.Context, *sql.Tx) error { return nil })
	require.NoError(t, err)
	roster.NoteReading(r.pool, "millrace", first.Consumer, "first")

	outcomes, err := r.store.OnceAll(t.Context(), events[:2], inbox.Limits{}, nil)
	require.ErrorIs(t, err, inbox.ErrBlocked)
	require.Equal(t, []inbox.Outcome{inbox.Applied, inbox.Blocked}, outcomes, "a slice leaves it to Once")

	results := r.together(events, nil)
	require.ErrorIs(t, results[first.ID].err, inbox.ErrPassedOn)
	require.True(t, event.IsPermanent(results[first.ID].err))
	require.Equal(t, 3, r.effects())
	require.Zero(t, r.fallbacks.Load())

	otherFailure := inbox.Death{Class: inbox.ClassTransient, LastError: "another cause"}
	_, err = r.store.Park(t.Context(), events[1], otherFailure, 0, inbox.Block)
	require.ErrorIs(t, err, inbox.ErrPassedOn)
	for _, want := range []inbox.Outcome{inbox.Applied, inbox.Duplicate} {
		outcome, err := r.store.Bury(t.Context(), events[1], otherFailure, nil)
		require.NoError(t, err)
		require.Equal(t, want, outcome)
	}
	require.Equal(t, 1, r.count("select count(*) from millrace.inbox where state = 'dead'"))
}

func TestAnEventOfASecondTopicWaitsForTheSubscriptionOfTheFirst(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	nothing := func(context.Context, *sql.Tx) error { return nil }
	second := paid(header.AssignID())
	first := second
	first.Delivery.Topic = "first"
	_, err := store.Once(t.Context(), first, inbox.Limits{}, nothing)
	require.NoError(t, err)

	roster.NoteReading(db, "millrace", second.Consumer, second.Delivery.Topic)
	result := make(chan error, 1)
	go func() {
		_, err := store.Once(t.Context(), second, inbox.Limits{}, nothing)
		result <- err
	}()
	testkit.Eventually(t, func() bool {
		roster.NoteReading(db, "millrace", "another", "topic") // the start continues
		return testkit.Scan[bool](t, db, `select exists (select from pg_stat_activity
			where datname = current_database() and state = 'idle in transaction' and query like '%inbox_duplicate%')`)
	}, time.Minute, 10*time.Millisecond, "the delivery has found the row")
	roster.NoteReading(db, "millrace", first.Consumer, "first")
	require.ErrorIs(t, testkit.Receive(t, result), inbox.ErrPassedOn)
}
