package inbox

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// Otherwise a restart would count against each of its victims but the first.
func TestTheDatabaseHasRunThroughOnlyTransactionsThatBeganAfterItWasSeen(t *testing.T) {
	t.Parallel()
	store, err := NewStore(testkit.Migrated(t), Config{})
	require.NoError(t, err)
	began := time.Now()
	require.False(t, store.server.ranThrough(t.Context(), began))
	require.False(t, store.server.ranThrough(t.Context(), began), "another transaction from before the first look")
	require.True(t, store.server.ranThrough(t.Context(), time.Now()))
}
