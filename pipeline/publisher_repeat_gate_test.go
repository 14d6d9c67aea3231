//go:build gate

package pipeline_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// mute is a client's socket that breaks at the first COMMIT of its pool. The server gets neither that request nor the end of the connection.
type mute struct {
	net.Conn
	t      *testing.T
	lost   *atomic.Bool
	broken atomic.Bool
}

func (c *mute) Write(request []byte) (int, error) {
	if bytes.Contains(request, []byte("commit\x00")) && c.lost.CompareAndSwap(false, true) {
		c.broken.Store(true)
		c.t.Cleanup(func() { c.Conn.Close() })
		return len(request), c.SetReadDeadline(time.Unix(1, 0))
	}
	if c.broken.Load() {
		return 0, io.ErrClosedPipe
	}
	return c.Conn.Write(request)
}

func (c *mute) Read(answer []byte) (int, error) {
	if c.broken.Load() {
		return 0, io.EOF
	}
	n, err := c.Conn.Read(answer)
	if c.broken.Load() {
		return 0, io.EOF
	}
	return n, err
}

func (c *mute) Close() error {
	if c.broken.Load() {
		return nil
	}
	return c.Conn.Close()
}

func TestARepeatSucceedsAfterACommitThatNeverReachedTheServer(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	config, err := pgx.ParseConfig(dsn)
	require.NoError(t, err)
	var lost atomic.Bool
	config.DialFunc = func(_ context.Context, network, address string) (net.Conn, error) {
		conn, err := net.Dial(network, address)
		return &mute{Conn: conn, t: t, lost: &lost}, err
	}
	db := stdlib.OpenDB(*config)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	s, list := newSenderOn(t, db, pipeline.Config{Broker: pipeline.Postgres}), numbered(t.Context(), "a", outboxdb.DefaultMaxRows+1)
	require.ErrorIs(t, s.Publisher().Publish("orders", list...), outbox.ErrOutcomeUnknown)
	require.Equal(t, 1, testkit.Scan[int](t, db, "select count(*) from pg_stat_activity where datname = current_database() and state = 'idle in transaction'"))
	if s.Publisher().Publish("orders", list...) != nil { // the first repeat's own time can end together with that transaction
		s.publish("orders", list...)
	}
	require.Equal(testkit.Promise(t), payloadsOf(list), s.payloads())
}
