//go:build gate

package inboxstore_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestARefillKeepsOrderAndHoldsIfTheEncodingRefusesAnEvent(t *testing.T) {
	t.Parallel()
	db := testkit.Open(t, "postgres", testkit.DSNWithEncoding(t, "LATIN1"))
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))
	store, err := inboxstore.NewStore(db, inboxstore.Config{})
	require.NoError(t, err)
	refused := keyed("first", "a")
	refused.Headers["note"] = "注文"
	batch := inboxstore.Batch{
		Consumer: "projection", Topic: "orders", Hold: time.Hour, Complete: [][]byte{[]byte("a")},
		Events: []inbox.Event{keyed("second", "a"), refused, keyed("held", "b"), paid("keyless")}, Places: []int64{2, 1, 3, 4},
	}
	for _, want := range []int{4, 0} {
		added, err := store.Refill(t.Context(), batch)
		require.NoError(t, err)
		require.Equal(t, want, added)
	}
	require.Equal(t, "first keyless", testkit.Scan[string](t, db,
		"select string_agg(event_id, ' ' order by event_id) from millrace.inbox where due_at <= now()"))
	require.Equal(t, []string{"first", "second"}, drained(t, store, db, "a"))
}
