// Package proxy puts a listener on loopback in front of a PostgreSQL server, for tests and benchmarks.
package proxy

import (
	"context"
	"net"
	"net/url"
	"sync"
)

// Listen returns the DSN with a new listener's address. It calls serve in a goroutine for each connection, with the address of the
// DSN's server. stop closes the listener, and waits for those calls.
func Listen(ctx context.Context, dsn string, serve func(client net.Conn, address string)) (through string, stop func() error, err error) {
	address, err := url.Parse(dsn)
	if err != nil {
		return "", nil, err
	}
	server := address.Host
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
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
	address.Host = listener.Addr().String()
	return address.String(), func() error {
		defer serving.Wait()
		return listener.Close()
	}, nil
}
