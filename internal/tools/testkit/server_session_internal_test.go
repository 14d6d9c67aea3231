package testkit

import (
	"context"
	"net"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

// slowWriter can delay the return of a write until the answer has been read and the next read has begun, as a busy machine may.
type slowWriter struct {
	net.Conn
	reads     chan struct{}
	delayNext bool
}

func (c *slowWriter) Read(p []byte) (int, error) {
	select {
	case c.reads <- struct{}{}:
	default:
	}
	return c.Conn.Read(p)
}

func (c *slowWriter) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if c.delayNext {
		c.delayNext = false
		<-c.reads
		<-c.reads
	}
	return n, err
}

func TestAnIdleSessionKeepsNoGoroutineAfterASlowWrite(t *testing.T) {
	server, err := serverDSN()
	require.NoError(t, err)
	config, err := pgconn.ParseConfig(server)
	require.NoError(t, err)
	conn := &slowWriter{}
	config.DialFunc = func(ctx context.Context, network, address string) (_ net.Conn, err error) {
		conn.Conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return conn, err
	}
	session, err := pgconn.ConnectConfig(t.Context(), config)
	require.NoError(t, err)
	require.NoError(t, session.SyncConn(t.Context()), "the login may have had a slow write too")
	for len(idleSessions) > 0 { // make room, so that the session is kept
		require.NoError(t, (<-idleSessions).Close(t.Context()))
	}
	before := goleak.IgnoreCurrent()

	conn.reads, conn.delayNext = make(chan struct{}, 2), true
	require.NoError(t, session.Ping(t.Context()))
	putSession(t.Context(), session)

	require.Len(t, idleSessions, 1)
	goleak.VerifyNone(t, before)
}
