//go:build full

package kafka_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

type countedConn struct {
	net.Conn
	ended func()
}

func (c countedConn) Close() error {
	c.ended()
	return c.Conn.Close()
}

// Hosted brokers limit connections, so the documentation states this number.
func TestSettledConsumerKeepsTwoConnectionsToABroker(t *testing.T) {
	t.Parallel()
	const consumers = 10
	var open atomic.Int32
	connection, topic := shared, newTopic(t, shared, 1, nil)
	connection.Dialer = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		open.Add(1)
		return countedConn{conn, sync.OnceFunc(func() { open.Add(-1) })}, nil
	}
	publish(t, topic, keyed("k", 0, 1)...)
	for range consumers {
		testkit.Receive(t, subscribe(t, subscriber(t, connection, kafka.SubscriberConfig{ConsumerGroup: group()}), topic)).Ack()
	}
	t.Log(open.Load(), "connections after the start")
	defer func() { t.Log(open.Load(), "connections at the end") }()
	require.Eventually(t, func() bool { return open.Load() <= 2*consumers }, 2*time.Minute, 100*time.Millisecond)
}
