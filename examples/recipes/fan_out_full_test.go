//go:build full

package recipes_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/recipes"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/pipeline"
)

// A real pipeline runs with its default time limits. The kit only provides the database.
func TestFanOutAtFullSize(t *testing.T) {
	const accounts = 100_000
	kit := millracetest.New(t, millracetest.Config{Setup: recipes.FeeTables})
	_, err := kit.DB().Exec("insert into account select generate_series(1, $1::int)", accounts)
	require.NoError(t, err)
	p, err := pipeline.Open(t.Context(), kit.URL(), pipeline.Config{Broker: pipeline.Postgres}, nil)
	require.NoError(t, err)
	require.NoError(t, recipes.RegisterFees(p, 500))
	ended := make(chan error, 1)
	go func() { ended <- p.Run(t.Context()) }()
	defer func() {
		assert.NoError(t, p.Close())
		assert.NoError(t, <-ended)
	}()

	// This event stands for the tick of a past day.
	_, err = p.DB().Exec(`select millrace.publish('fee-pages', 'fee.page-due', '{"Day": "2020-01-01T00:00:00Z"}')`)
	require.NoError(t, err)

	var fees, charged int
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		require.NoError(t, p.DB().QueryRow("select count(*), count(distinct account) from fee where day < '2021-01-01'").Scan(&fees, &charged))
		require.Equal(t, accounts, charged)
	}, 20*time.Minute, 2*time.Second)
	require.Equal(t, accounts, fees)
}
