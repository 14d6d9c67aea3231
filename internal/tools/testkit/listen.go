package testkit

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/proxy"
)

// Listen runs proxy.Listen until the test ends. The test's cleanup waits for the calls of serve.
func Listen(t testing.TB, dsn string, serve func(client net.Conn, address string)) (through string) {
	t.Helper()
	through, stop, err := proxy.Listen(context.Background(), dsn, serve)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, stop()) })
	return through
}
