package postgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// unusedDriver gives connections that run no statement. The test needs only the pool of database/sql.
type unusedDriver struct {
	driver.Connector
	driver.Conn
}

func (d unusedDriver) Connect(context.Context) (driver.Conn, error) { return d, nil }
func (unusedDriver) Close() error                                   { return nil }

func TestAFullPoolPassesOnlyBrieflyAndEndsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := sql.OpenDB(unusedDriver{})
		defer db.Close()
		db.SetMaxOpenConns(1)
		var probe Probe
		ask := func(answer error) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := probe.Ask(ctx, db, func(context.Context, *sql.Conn) error { return answer })
			return err
		}
		askFull := func() error {
			conn, err := db.Conn(t.Context())
			require.NoError(t, err)
			defer conn.Close()
			defer synctest.Wait()
			return ask(nil)
		}
		began := time.Now()
		require.NoError(t, askFull())
		require.Zero(t, time.Since(began))
		<-time.After(brieflyFull)
		require.ErrorContains(t, askFull(), "the pool has been full for 31s")
		require.NoError(t, ask(nil))
		require.NoError(t, askFull(), "an answer starts the time again")
		require.ErrorIs(t, ask(io.EOF), io.EOF)
		require.Error(t, askFull())
	})
}
