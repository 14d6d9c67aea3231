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

// Await waits until the channel has a value or is closed, and returns the value. If that takes longer than patience, it fails the
// test with the given message.
func Await[T any](t testing.TB, from <-chan T, patience time.Duration, failure string) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(patience):
		require.FailNow(t, failure)
	}
	return value
}

// Never fails the test if the condition holds within the period. Unlike require.Never, it waits for its last check, which could
// otherwise use the test's clients after their cleanup.
func Never(t testing.TB, condition func() bool, period, tick time.Duration, failure ...any) {
	t.Helper()
	end := time.Now().Add(period)
	for now := range time.Tick(tick) {
		require.False(t, condition(), failure...)
		if !now.Before(end) {
			return
		}
	}
}
