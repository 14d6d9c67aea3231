//go:build gate

package adopt_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/adopt"
	"github.com/millrace-go/millrace/internal/admin/health"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestABacklogIsCountedWithinLimitsUntilItsImport(t *testing.T) {
	t.Parallel()
	s := plainShop(t)
	s.subscribed("relayed")
	for range 3 {
		s.forward("relayed")
	}
	count := func(limit time.Duration) ([]health.ForwarderBacklog, []string) {
		found, unknown, err := adopt.Backlogs(t.Context(), s.db, "millrace", health.ForwarderLimits{Rows: 2, Time: limit})
		require.NoError(t, err)
		return found, unknown
	}
	found, _ := count(patience)
	require.Equal(t, []health.ForwarderBacklog{{Table: "public.watermill_relayed", Rows: 2}}, found)

	obstacle := s.begin()
	testkit.Exec(t, obstacle, "lock table watermill_relayed")
	_, unknown := count(tick)
	require.Equal(t, []string{"public.watermill_relayed (no answer within 20ms)"}, unknown)
	require.NoError(t, obstacle.Rollback())

	s.run(0, "adopt", "import", "--broker", "postgres", "--table", "watermill_relayed", "--yes")
	found, unknown = count(patience)
	require.Empty(t, found)
	require.Empty(t, unknown)
}
