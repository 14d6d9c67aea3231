package postgres_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// A caller who needs a further connection fails while others still get the open ones. That must not count against the caller's event.
func TestAFailedBeforeConnectIsNoRefusalOfItsCaller(t *testing.T) {
	t.Parallel()
	db, closed := testkit.DB(t), errors.New("closed")
	err := postgres.Guarded("BeforeConnect", nil, func(context.Context, *pgx.ConnConfig) error { return closed })(t.Context(), nil)
	require.ErrorIs(t, err, closed)
	require.False(t, postgres.OthersCanBegin(t.Context(), db, nil, err))
	require.True(t, postgres.OthersCanBegin(t.Context(), db, nil, closed))
}

func TestAHookMayReplaceAListOfHosts(t *testing.T) {
	t.Parallel()
	config, err := postgres.PrepareLogin(t.Context(), "postgres://127.0.0.1:1,127.0.0.1:2/d?sslmode=disable", func(_ context.Context, c *pgx.ConnConfig) error {
		require.Len(t, c.Fallbacks, 1, "the hook sees the hosts as they are written")
		c.Port = 3
		return nil
	})
	require.NoError(t, err)
	var ports []uint16
	for _, f := range config.Fallbacks {
		ports = append(ports, f.Port)
	}
	require.Equal(t, []uint16{2, 3, 2}, ports, "the second round has the hook's host")
}
