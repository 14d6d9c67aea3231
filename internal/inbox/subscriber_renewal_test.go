package inbox_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAClaimIsRenewedWhileItsEventWaitsForAConnection(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	db.SetMaxOpenConns(2) // one slot
	park(t, store, keyed("parked", "a"))
	_, messages := subscribe(t, db, inbox.SubscriberConfig{ClaimTime: 100 * time.Millisecond})
	msg := testkit.Receive(t, messages)
	defer msg.Ack()

	var calls errgroup.Group
	holding := make(chan struct{})
	held, release := context.WithCancel(t.Context())
	defer release()
	calls.Go(func() error {
		_, err := store.Once(t.Context(), paid("slow"), inbox.Limits{}, func(context.Context, *sql.Tx) error {
			close(holding)
			<-held.Done()
			return nil
		})
		return err
	})
	testkit.Await(t, holding, patience, "the slot is not taken")
	calls.Go(func() error {
		_, err := store.Once(msg.Context(), inHand(msg), inbox.Limits{}, nothing)
		return err
	})
	end := func() time.Time {
		return testkit.Scan[time.Time](t, db, "select due_at from millrace.inbox where event_id = 'parked'")
	}
	for range 2 {
		before := end()
		require.Eventually(t, func() bool { return end().After(before) }, patience, 5*time.Millisecond)
	}
	release()
	require.NoError(t, calls.Wait())
	require.Equal(t, "done", testkit.Scan[string](t, db, "select state from millrace.inbox where event_id = 'parked'"))
}
