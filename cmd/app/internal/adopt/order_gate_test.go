//go:build gate

package adopt_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestPlanNamesSeveralShardsAndOneNeedsNoKey(t *testing.T) {
	t.Parallel()
	several := newShop(t, queue)
	several.write(entry("a"))
	require.Regexp(t, "has 64 shards.*fresh schema", several.run(0, "adopt", "plan").text)

	db, dsn := testkit.Database(t)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: 1}))
	one := newShopOn(t, queue, db, dsn)
	one.brokers = nil
	one.write(entry("c"), entry("a"), entry("b"))
	require.NotContains(t, one.run(0, "adopt", "plan", "--broker", "postgres").text, "shards")
	require.Contains(t, one.run(3, "adopt", "plan", "--broker", "other").text, "orders only by key")
	one.run(0, "adopt", "import", "--broker", "postgres", "--table", table, "--yes")
	require.Equal(testkit.Promise(t), "c a b", one.outbox())
}
