//go:build full

package middleware_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEveryOrderOfWatermillsMiddleware(t *testing.T) {
	orders := arrangements("Retry", "PoisonQueue", "Recoverer", "CircuitBreaker", "Deduplicator")
	require.Len(t, orders, 1631)
	t.Run("one error", func(t *testing.T) { tryOrders(t, orders, 0, 1, returnFailure) })
	t.Run("one panic", func(t *testing.T) { tryOrders(t, orders, 0, 1, func() error { panic("once") }) })
	t.Run("always an error", func(t *testing.T) { tryOrders(t, orders, 0, math.MaxInt, returnFailure) })
	t.Run("one error with Batch", func(t *testing.T) { tryOrders(t, orders, 8, 1, returnFailure) })
}
