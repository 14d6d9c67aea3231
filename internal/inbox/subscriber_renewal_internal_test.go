package inbox

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// agedClaim parks an event, and returns a claim of one hour that was made some minutes ago.
func agedClaim(t *testing.T, s *parkedSubscription, id string, minutes int) claimed {
	t.Helper()
	parkDue(t, s.store.db, id)
	due, err := s.claimer.claim(1, noFloor, false)
	require.NoError(t, err)
	require.Len(t, due.events, 1)
	alter(t, s.store.db, id, "due_at = due_at - $1::int * interval '1 minute'", minutes)
	due.events[0].mark.renewed.Store(new(time.Now().Add(-time.Duration(minutes) * time.Minute)))
	return due.events[0]
}

func minutesLeft(t *testing.T, db *sql.DB, id string) float64 {
	t.Helper()
	return testkit.Scan[float64](t, db, "select extract(epoch from due_at - now())::float8 / 60 from millrace.inbox where event_id = $1", id)
}

func TestAClaimOutlastsTheEffectThatBeginsAfterAWait(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	for id, c := range map[string]struct{ waited, effect, left int }{ // minutes
		"the rest is too short for the effect": {20, 50, 60},
		"half of the spare time is gone":       {30, 10, 60},
		"the rest is ample":                    {15, 10, 45},
		"no claim is long enough":              {15, 90, 45},
	} {
		held := agedClaim(t, s, id, c.waited)
		e := Event{Consumer: "mail", ID: id, Replayed: true, Claim: held.claim}
		e.Delivery.Topic = "orders"
		var left float64
		_, err := s.store.Once(held.msg.Context(), e, Limits{HandlerTimeout: time.Duration(c.effect) * time.Minute}, func(context.Context, *sql.Tx) error {
			left = minutesLeft(t, db, id)
			return nil
		})
		require.NoError(t, err)
		require.InDelta(t, c.left, left, 5, id)
	}
}

func TestAKeeperRenewsAnOldClaimOnlyOnce(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	ctx := agedClaim(t, s, "old", 40).msg.Context()
	ClaimOf(ctx).Keep(ctx)()
	require.InDelta(t, 60, minutesLeft(t, db, "old"), 5)
	alter(t, db, "old", "due_at = now()")
	ClaimOf(ctx).Keep(ctx)()
	require.Equal(t, []string{"old"}, dueIDs(t, db))
}

// A later renewal would replace the backoff of the event's result.
func TestNoRenewalOutlivesItsKeeper(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	ctx := agedClaim(t, s, "old", 40).msg.Context()
	lock := testkit.Begin(t, db)
	testkit.Exec(t, lock, "select from millrace.inbox for update")
	stop, stopped := ClaimOf(ctx).Keep(ctx), make(chan bool, 1)
	testkit.AwaitLocks(t, db, 1)
	go func() { stop(); stopped <- true }()
	testkit.Never(t, func() bool { return len(stopped) > 0 }, 50*time.Millisecond, 10*time.Millisecond)
	require.NoError(t, lock.Rollback())
	testkit.Receive(t, stopped)
}
