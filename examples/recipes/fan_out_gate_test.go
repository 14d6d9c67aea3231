//go:build gate

package recipes_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/recipes"
	"github.com/millrace-go/millrace/millracetest"
)

func TestTickChargesEachAccountOnce(t *testing.T) {
	t.Parallel()
	const sevenAccounts = "; insert into account select generate_series(10, 70, 10)"
	kit := millracetest.New(t, millracetest.Config{Setup: recipes.FeeTables + sevenAccounts, RollBackFirst: true})
	require.NoError(t, recipes.RegisterFees(kit, 3))

	kit.Advance(48 * time.Hour)

	var fees, distinct int
	require.NoError(t, kit.DB().QueryRow("select count(*), count(distinct (account, day)) from fee").Scan(&fees, &distinct))
	require.Equal(t, 2*7, fees)
	require.Equal(t, fees, distinct)
	require.Len(t, kit.Events("fee-pages"), 2*4, "each day has three pages, and an empty one")
}
