//go:build gate

package recipes_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/recipes"
	"github.com/millrace-go/millrace/millracetest"
)

func TestReadWaitsForOwnWrite(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: recipes.ProfileTables, RollBackFirst: true})
	require.NoError(t, recipes.RegisterProfileView(kit))

	for _, name := range []string{"Ann", "Anna"} { // the view lacks the row at first, and then has an older one
		version, err := recipes.SaveProfile(t.Context(), kit.DB(), kit.Outbox(), recipes.Profile{ID: "7", Name: name})
		require.NoError(t, err)
		var read string
		var reader sync.WaitGroup
		reader.Go(func() { read, err = recipes.ReadName(t.Context(), kit.DB(), "7", version, time.Minute) })

		_, impatient := recipes.ReadName(t.Context(), kit.DB(), "7", version, 0)
		require.ErrorIs(t, impatient, recipes.ErrBehind)

		kit.Drain()
		reader.Wait()
		require.NoError(t, err)
		require.Equal(t, name, read)
	}
}
