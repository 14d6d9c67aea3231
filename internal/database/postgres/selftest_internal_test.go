package postgres

import (
	"context"
	"database/sql/driver"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"
)

func TestSelfTestFailsForAPoolOfAnotherName(t *testing.T) {
	config, err := pgxpool.ParseConfig("")
	require.NoError(t, err)
	require.True(t, watched(waitForSQL).inSQL.Load())
	require.True(t, watched(waitForPGX(config)).inPGX.Load())
	w := watched(func(ctx context.Context) {
		ctx.Done()
		<-ctx.Done()
		require.Error(t, ctx.Err())
	})
	require.False(t, w.inSQL.Load() || w.inPGX.Load())
}

func TestSelfTestFailsForAHiddenSocket(t *testing.T) {
	require.True(t, findsSocket(pq.DialOpen))
	require.False(t, findsSocket(func(dialer pq.Dialer, address string) (driver.Conn, error) {
		conn, err := pq.DialOpen(dialer, address)
		return struct{ driver.Conn }{}, errors.Join(err, conn.Close())
	}))
}
