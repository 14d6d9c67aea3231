package inbox_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// startingServer refuses connections until it is up.
type startingServer struct {
	driver.Connector
	up atomic.Bool
}

func (s *startingServer) Connect(ctx context.Context) (driver.Conn, error) {
	if !s.up.Load() {
		return nil, syscall.ECONNREFUSED
	}
	return s.Connector.Connect(ctx)
}

func TestATransactionThatCannotBeginGivesItsSlotBack(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	connector, err := pq.NewConnector(dsn)
	require.NoError(t, err)
	server := &startingServer{Connector: connector}
	db := sql.OpenDB(server)
	defer db.Close()
	db.SetMaxOpenConns(2) // one slot
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	_, err = store.Once(ctx, paid("e-1"), inbox.Limits{}, unexpected)
	require.ErrorIs(t, err, syscall.ECONNREFUSED)

	server.up.Store(true)
	outcome, err := store.Once(ctx, paid("e-1"), inbox.Limits{}, nothing)
	require.NoError(t, err)
	require.Equal(t, inbox.Applied, outcome)
}
