package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/tools/proxy"
)

// maxCommit is the largest commit_delay that PostgreSQL accepts.
const maxCommit = 100 * time.Millisecond

// slowCommits returns the settings of a server that waits before each flush of its WAL. Concurrent commits share that wait.
func slowCommits(wait time.Duration) map[string]string {
	return map[string]string{"commit_delay": strconv.FormatInt(wait.Microseconds(), 10), "commit_siblings": "0"}
}

// distance delays what clients send to a server, and so each round trip.
type distance struct {
	rtt      time.Duration
	off      atomic.Bool  // while a backlog is written
	requests atomic.Int64 // a long one can count more than once
}

// open returns the DSN for distant clients. Without a delay, they get no proxy, because it costs CPU.
func (d *distance) open(ctx context.Context, dsn string) (through string, stop func() error, err error) {
	if d.rtt == 0 {
		return dsn, func() error { return nil }, nil
	}
	return proxy.Listen(ctx, dsn, func(client net.Conn, address string) {
		defer client.Close()
		if server, err := new(net.Dialer).DialContext(ctx, "tcp", address); err == nil { // otherwise the client reports a closed connection
			d.carry(client, server)
		}
	})
}

// dial connects a client of Kafka. A proxy would not do, because a broker names its own address.
func (d *distance) dial(ctx context.Context, network, address string) (net.Conn, error) {
	server, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil || d.rtt == 0 {
		return server, err
	}
	near, far := net.Pipe()
	go d.carry(far, server) // until the client closes its end
	return near, nil
}

// Dial is dial for sarama.
func (d *distance) Dial(network, address string) (net.Conn, error) {
	return d.dial(context.Background(), network, address)
}

// carry returns when either side has closed. It reads on while earlier bytes wait, so a long request is delayed only once.
func (d *distance) carry(client, server net.Conn) {
	type packet struct {
		due     time.Time
		content []byte
	}
	packets := make(chan packet, 64)
	var carrying sync.WaitGroup
	defer carrying.Wait()
	defer close(packets)
	carrying.Go(func() {
		defer client.Close()
		_, _ = io.Copy(client, server)
	})
	carrying.Go(func() {
		defer server.Close()
		for p := range packets {
			if !d.off.Load() {
				<-time.After(time.Until(p.due))
			}
			_, _ = server.Write(p.content) // a broken connection ends the copy above
		}
	})
	for buffer := make([]byte, 64<<10); ; {
		n, err := client.Read(buffer)
		if err != nil {
			return
		}
		d.requests.Add(1)
		packets <- packet{time.Now().Add(d.rtt), bytes.Clone(buffer[:n])}
	}
}
