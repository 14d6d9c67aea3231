//go:build full

package integration_test

import "testing"

func TestManyHostileHandlersTakeEffectOnceOrAreNamed(t *testing.T) {
	for seed := range scale(t) {
		hostileMatrix(t, hostileSize{seed: 2 + seed, consumers: 9, orders: 12, versions: 4})
	}
}
