package inbox_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestOnlyTheLatestClaimStoresAResult(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	ctx := t.Context()
	for id, finish := range map[string]func(inbox.Event) (inbox.Outcome, error){
		"handled": func(e inbox.Event) (inbox.Outcome, error) { return store.Once(ctx, e, inbox.Limits{}, nothing) },
		"parked":  func(e inbox.Event) (inbox.Outcome, error) { return store.ParkAgain(ctx, e, failure, time.Hour) },
		"dead":    func(e inbox.Event) (inbox.Outcome, error) { return store.Bury(ctx, e, failure, nil) },
		"left":    func(e inbox.Event) (inbox.Outcome, error) { return store.Leave(ctx, e, "paid") },
	} {
		t.Run(id, func(t *testing.T) {
			park(t, store, keyed(id, id))
			claimed := testkit.Scan[string](t, db, "update millrace.inbox i set claim = 2 where event_id = $1 returning i::text", id)
			rowAfter := func(claim int64) string {
				e := emitted(keyed(id, id))
				e.Claim = claim
				_, err := finish(e)
				require.NoError(t, err)
				return testkit.Scan[string](t, db, "select i::text from millrace.inbox i where event_id = $1", id)
			}
			require.Equal(t, claimed, rowAfter(1))
			require.NotEqual(t, claimed, rowAfter(2))
		})
	}
}
