package alone_test

import (
	"context"
	"database/sql"
	"net/url"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

func TestALimitOnConnectionsNamesThePoolThatFits(t *testing.T) {
	t.Parallel()
	db, dsn := newDatabase(t)
	dsn = testkit.As(t, dsn, migrations.Writer, migrations.Relay, migrations.Consumer)
	login, err := url.Parse(dsn)
	require.NoError(t, err)
	limit := func(n string) { testkit.Exec(t, db, "alter role "+login.User.Username()+" connection limit "+n) }
	start := func(dsn string) (*pipeline.Pipeline, []watermill.CapturedMessage) {
		logger := watermill.NewCaptureLogger()
		p, err := pipeline.Open(t.Context(), dsn, onPostgres, logger)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, p.Close()) })
		return p, logger.Captured()[watermill.ErrorLogLevel]
	}
	limit("20")
	_, logged := start(dsn + "&pool_max_conns=7")
	require.Empty(t, logged)
	p, logged := start(dsn)
	require.Len(t, logged, 1)
	require.ErrorContains(t, logged[0].Err, "pool_max_conns=7")
	require.Equal(t, 24, p.DB().Stats().MaxOpenConnections)

	limit("0")
	p.Pool().Reset()
	require.ErrorContains(t, p.JoinTx(t.Context(), func(context.Context, *sql.Tx) error { return nil }), "lower pool_max_conns")
	_, err = pipeline.Open(t.Context(), dsn, onPostgres, watermill.NopLogger{})
	require.ErrorContains(t, err, "lower pool_max_conns")
}
