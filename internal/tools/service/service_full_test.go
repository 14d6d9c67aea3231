//go:build full

package service_test

import (
	"context"
	"testing"
	"time"

	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/service"
)

func TestAFailedStartQuotesTheServersLog(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	_, err := service.StartPostgres(ctx, service.PostgresConfig{
		StateDir: stateDir(t),
		Settings: map[string]string{"max_connections": "many"},
	})
	require.ErrorContains(t, err, "service: start PostgreSQL: ")
	require.ErrorContains(t, err, `"max_connections"`)
}

func TestAnEndedContextStopsWhatIsStarting(t *testing.T) {
	dir := stateDir(t)
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_, err := service.StartPostgres(ctx, service.PostgresConfig{StateDir: dir})
	require.ErrorIs(t, err, context.DeadlineExceeded)

	require.NoError(t, startPostgres(t, service.PostgresConfig{StateDir: dir}).Stop(), "nothing holds the directory")
}

func TestDataOfAnotherVersionIsNeverReplaced(t *testing.T) {
	dir := stateDir(t)
	first := startPostgres(t, service.PostgresConfig{StateDir: dir})
	major := query(t, first.DSN(), "select current_setting('server_version_num')::int / 10000")
	query(t, first.DSN(), "create table kept as select 42 as id")
	require.NoError(t, first.Stop())
	other := "14"
	if major == other {
		other = "18"
	}

	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	_, err := service.StartPostgres(ctx, service.PostgresConfig{StateDir: dir, Version: other})
	require.ErrorContains(t, err, "holds data of PostgreSQL "+major)

	again := startPostgres(t, service.PostgresConfig{StateDir: dir})
	require.Equal(t, "42", query(t, again.DSN(), "select id from kept"))
}
