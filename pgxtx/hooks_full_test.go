//go:build full

package pgxtx_test

import "testing"

func TestTenThousandHandlersAndRequestsKeepTheirTenants(t *testing.T) {
	t.Parallel()
	hookedShop(t, withPrepareConn).serveTenants(10_000)
}
