package inbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
)

func TestTheRowsOfASharedTransactionTravelWithItsBegin(t *testing.T) {
	t.Parallel()
	store, _, trips := countedStore(t)
	var counts []int64
	for n := range 5 {
		events, before := []inbox.Event{keyed(fmt.Sprint("a-", n), "a"), keyed(fmt.Sprint("b-", n), "b")}, trips.Load()
		outcomes, err := store.OnceAll(t.Context(), events, inbox.Limits{}, func(context.Context, *sql.Tx, []int) error { return nil })
		require.NoError(t, err)
		require.Equal(t, []inbox.Outcome{inbox.Applied, inbox.Applied}, outcomes)
		counts = append(counts, trips.Load()-before)
	}
	require.EqualValues(t, 3, slices.Min(counts), "the opening, the check and the commit: %v", counts)
}
