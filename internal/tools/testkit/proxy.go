package testkit

import (
	"context"
	"net"
	"net/url"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// Proxy listens until the test ends, and returns the DSN with the listener's address. It calls serve in a goroutine for each
// connection, with the address of the DSN's server. The test's cleanup waits for those calls.
func Proxy(t testing.TB, dsn string, serve func(client net.Conn, address string)) (through string) {
	t.Helper()
	address, err := url.Parse(dsn)
	require.NoError(t, err)
	server := address.Host
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { serve(client, server) })
		}
	})
	t.Cleanup(func() {
		require.NoError(t, listener.Close())
		serving.Wait()
	})
	address.Host = listener.Addr().String()
	return address.String()
}
