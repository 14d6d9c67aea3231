package delivery

import (
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/base/enclosing"
)

func TestRefusedEventsAreRememberedWithinLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p publishedOutside
		healthy := func() error { return nil }
		for n := range maxOutside + 1 {
			require.Error(t, p.run(strconv.Itoa(n), func() error { return enclosing.ErrOutside }))
		}
		require.Len(t, p.events, maxOutside)
		require.ErrorIs(t, p.run("0", healthy), enclosing.ErrOutside)
		require.NoError(t, p.run("another", healthy))

		synctest.Sleep(outsideMemory)
		require.NoError(t, p.run("0", healthy))
		require.Empty(t, p.events)
	})
}
