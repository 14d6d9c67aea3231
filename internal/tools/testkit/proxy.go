package testkit

import (
	"context"
	"net"
	"net/url"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// Proxy can switch to another server, as a host name does in a failover. It counts its connections. Its
// methods are safe for concurrent use.
type Proxy struct {
	address string

	mutex    sync.Mutex
	target   string
	conns    map[net.Conn]bool
	connects int
	closed   bool
	silent   bool
	lost     map[net.Conn]bool // their bytes vanish
}

// NewProxy opens a proxy to the server of the DSN until the test ends, and returns the same DSN through it.
func NewProxy(t testing.TB, dsn string) (p *Proxy, through string) {
	t.Helper()
	p = &Proxy{conns: map[net.Conn]bool{}, lost: map[net.Conn]bool{}}
	own, err := url.Parse(Listen(t, dsn, p.serve))
	require.NoError(t, err)
	p.address = own.Host
	t.Cleanup(func() {
		p.mutex.Lock()
		p.closed = true
		p.mutex.Unlock()
		p.Cut()
	})
	return p, p.Lead(t, dsn)
}

// Cut closes the open connections.
func (p *Proxy) Cut() {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	for conn := range p.conns {
		_ = conn.Close()
	}
}

// Lead sends later connections to another server and returns that server's DSN through the proxy. Open connections are not
// affected.
func (p *Proxy) Lead(t testing.TB, dsn string) (through string) {
	t.Helper()
	address, err := url.Parse(dsn)
	require.NoError(t, err)
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.target = address.Host
	address.Host = p.address
	return address.String()
}

// Connects returns the number of connections to the proxy, including failed connections.
func (p *Proxy) Connects() int {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	return p.connects
}

// Silence makes all bytes vanish without closing a connection, like a firewall that has lost its state. After back is called,
// later connections work. The earlier ones stay silent for their clients, and the server notices that they are gone.
func (p *Proxy) Silence() (back func()) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.silent = true
	for conn := range p.conns {
		p.lost[conn] = true
	}
	return func() {
		p.mutex.Lock()
		defer p.mutex.Unlock()
		p.silent = false
		for conn := range p.lost {
			if conn.LocalAddr().String() != p.address {
				_ = conn.Close()
			}
		}
	}
}

func (p *Proxy) serve(client net.Conn, _ string) {
	p.mutex.Lock()
	p.connects++
	if p.silent && !p.closed {
		p.conns[client] = true
		p.mutex.Unlock()
		return
	}
	target := p.target
	p.mutex.Unlock()
	server, err := new(net.Dialer).DialContext(context.Background(), "tcp", target)
	if err != nil {
		_ = client.(*net.TCPConn).SetLinger(0) // a reset is the nearest there is to being refused
		_ = client.Close()
		return
	}
	p.mutex.Lock()
	p.conns[client], p.conns[server] = true, true
	if p.silent {
		p.lost[client], p.lost[server] = true, true
	}
	if p.closed {
		_, _ = client.Close(), server.Close()
	}
	p.mutex.Unlock()
	var answers sync.WaitGroup
	answers.Go(func() { p.pass(client, server) })
	p.pass(server, client)
	answers.Wait()
}

// pass copies one way and ends both.
func (p *Proxy) pass(to, from net.Conn) {
	for buffer := make([]byte, 32<<10); ; {
		n, err := from.Read(buffer)
		p.mutex.Lock()
		lost := p.lost[from]
		p.mutex.Unlock()
		if lost {
			return
		}
		if _, unsent := to.Write(buffer[:n]); err != nil || unsent != nil {
			break
		}
	}
	_, _ = to.Close(), from.Close()
	p.mutex.Lock()
	defer p.mutex.Unlock()
	delete(p.conns, to)
	delete(p.conns, from)
}
