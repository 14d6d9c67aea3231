//go:build full

package brokers_test

import "testing"

func TestShopOnNATS(t *testing.T) {
	t.Parallel()
	shopSurvivesKills(t, hastyNATS(t, "orders", "notifications"), 1000)
}
