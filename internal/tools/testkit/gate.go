package testkit

import (
	"context"
	"net"
	"net/url"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// Gate is a proxy that can switch to another server, as a host name does in a failover. It counts its connections. Its
// methods are safe for concurrent use.
type Gate struct {
	address string

	mutex    sync.Mutex
	target   string
	conns    map[net.Conn]bool
	connects int
	closed   bool
	silent   bool
	lost     map[net.Conn]bool // their bytes vanish
}

// NewGate opens a gate to the server of the DSN until the test ends, and returns the same DSN through it.
func NewGate(t testing.TB, dsn string) (g *Gate, through string) {
	t.Helper()
	g = &Gate{conns: map[net.Conn]bool{}, lost: map[net.Conn]bool{}}
	own, err := url.Parse(Proxy(t, dsn, g.serve))
	require.NoError(t, err)
	g.address = own.Host
	t.Cleanup(func() {
		g.mutex.Lock()
		g.closed = true
		g.mutex.Unlock()
		g.Cut()
	})
	return g, g.Lead(t, dsn)
}

// Cut closes the open connections.
func (g *Gate) Cut() {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	for conn := range g.conns {
		_ = conn.Close()
	}
}

// Lead sends later connections to another server and returns that server's DSN through the gate. Open connections are not
// affected.
func (g *Gate) Lead(t testing.TB, dsn string) (through string) {
	t.Helper()
	address, err := url.Parse(dsn)
	require.NoError(t, err)
	g.mutex.Lock()
	defer g.mutex.Unlock()
	g.target = address.Host
	address.Host = g.address
	return address.String()
}

// Connects returns the number of connections to the gate, including failed connections.
func (g *Gate) Connects() int {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	return g.connects
}

// Silence makes all bytes vanish without closing a connection, like a firewall that has lost its state. After back is called,
// later connections work. The earlier ones stay silent for their clients, and the server notices that they are gone.
func (g *Gate) Silence() (back func()) {
	g.mutex.Lock()
	defer g.mutex.Unlock()
	g.silent = true
	for conn := range g.conns {
		g.lost[conn] = true
	}
	return func() {
		g.mutex.Lock()
		defer g.mutex.Unlock()
		g.silent = false
		for conn := range g.lost {
			if conn.LocalAddr().String() != g.address {
				_ = conn.Close()
			}
		}
	}
}

func (g *Gate) serve(client net.Conn, _ string) {
	g.mutex.Lock()
	g.connects++
	if g.silent && !g.closed {
		g.conns[client] = true
		g.mutex.Unlock()
		return
	}
	target := g.target
	g.mutex.Unlock()
	server, err := new(net.Dialer).DialContext(context.Background(), "tcp", target)
	if err != nil {
		_ = client.(*net.TCPConn).SetLinger(0) // a reset is the nearest there is to being refused
		_ = client.Close()
		return
	}
	g.mutex.Lock()
	g.conns[client], g.conns[server] = true, true
	if g.silent {
		g.lost[client], g.lost[server] = true, true
	}
	if g.closed {
		_, _ = client.Close(), server.Close()
	}
	g.mutex.Unlock()
	var answers sync.WaitGroup
	answers.Go(func() { g.pass(client, server) })
	g.pass(server, client)
	answers.Wait()
}

// pass copies one way and ends both.
func (g *Gate) pass(to, from net.Conn) {
	for buffer := make([]byte, 32<<10); ; {
		n, err := from.Read(buffer)
		g.mutex.Lock()
		lost := g.lost[from]
		g.mutex.Unlock()
		if lost {
			return
		}
		if _, unsent := to.Write(buffer[:n]); err != nil || unsent != nil {
			break
		}
	}
	_, _ = to.Close(), from.Close()
	g.mutex.Lock()
	defer g.mutex.Unlock()
	delete(g.conns, to)
	delete(g.conns, from)
}
