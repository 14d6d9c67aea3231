package transport_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/transport"
)

func TestParkedEventsBorrowOnlyWhatNewEventsCanSpare(t *testing.T) {
	for name, c := range map[string]struct{ workers, busy, lent int }{
		"idle":       {workers: 16, lent: 12},
		"half busy":  {workers: 16, busy: 8, lent: 4},
		"busy":       {workers: 16, busy: 13},
		"one worker": {workers: 1},
		"many":       {workers: 240, busy: 1, lent: 100},
	} {
		t.Run(name, func(t *testing.T) {
			w := new(transport.Workers)
			require.Zero(t, w.Borrow(100), "the subscription has not begun")
			w.Open(c.workers)
			for range c.busy {
				require.True(t, w.Take(nil))
			}
			require.Equal(t, c.lent, w.Borrow(100))
			require.Zero(t, w.Borrow(100-c.lent))
			w.Return(c.lent)
			require.Equal(t, c.lent, w.Borrow(100))
		})
	}
}

func TestAWorkerThatReturnsGoesToANewEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, stop, taken := new(transport.Workers), make(chan struct{}), make(chan bool, 3)
		w.Open(4)
		require.Equal(t, 3, w.Borrow(100))
		for range 3 {
			go func() { taken <- w.Take(stop) }()
		}
		synctest.Wait()
		require.Len(t, taken, 1)

		w.Return(1)
		require.Zero(t, w.Borrow(100))
		synctest.Wait()
		close(stop)
		require.Equal(t, []bool{true, true, false}, []bool{<-taken, <-taken, <-taken})
	})
}
