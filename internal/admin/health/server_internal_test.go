package health

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The examination has no services, so it contacts no host.
func TestAnRDSProxyIsKnownByItsName(t *testing.T) {
	e := &examination{config: Config{DirectURL: "postgres://shop.proxy-abc123.eu-west-1.rds.amazonaws.com/shop"}}
	result := e.pooler(t.Context())
	require.Equal(t, Warning, result.Status)
	require.Contains(t, result.Detail, "NoPrepare")
	require.NotRegexp(t, rdsProxy, "postgres://shop.cluster-abc123.eu-west-1.rds.amazonaws.com/shop")
}
