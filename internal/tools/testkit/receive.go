package testkit

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Receive returns the channel's next value. It fails the test if the channel is closed or stays empty for a minute.
func Receive[T any](t testing.TB, from <-chan T) (value T) {
	t.Helper()
	open := false
	select {
	case value, open = <-from:
	case <-time.After(time.Minute):
		require.FailNow(t, "nothing was received")
	}
	require.True(t, open, "the channel is closed")
	return value
}
