//go:build full

package brokers_test

import "testing"

func TestShopOnNATS(t *testing.T) {
	t.Parallel()
	shopSurvivesKills(t, "shop-nats", hastyNATS(t, "orders", "notifications"), 1000)
}
