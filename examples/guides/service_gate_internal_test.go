//go:build gate

package guides

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// openService returns a pipeline with the CloseTimeout of Serve.
func openService(t *testing.T, logger watermill.LoggerAdapter) *pipeline.Pipeline {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, tables)
	p, err := pipeline.Open(t.Context(), dsn, pipeline.Config{Broker: pipeline.Postgres, CloseTimeout: 5 * time.Second}, logger)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	return p
}

func TestAStartedPipelineOutlivesTheContextOfItsStart(t *testing.T) {
	t.Parallel()
	p := openService(t, watermill.NopLogger{})
	require.NoError(t, Register(p))
	starting, endStart := context.WithCancel(t.Context())
	stop, err := Start(starting, p)
	endStart()
	require.NoError(t, err)

	require.NoError(t, Pay(t.Context(), p.DB(), p.Outbox(), Payment{Order: "4711", Cents: 500}))
	invoiced := func() bool { return testkit.Scan[int](t, p.DB(), "select count(*) from invoice") == 1 }
	testkit.Eventually(t, invoiced, time.Minute, 20*time.Millisecond, "the payment is invoiced")

	require.NoError(t, stop())
	require.True(t, p.Router().IsClosed())
	require.NoError(t, stop(), "a second stop")
}

func TestStartReturnsTheErrorOfRun(t *testing.T) {
	t.Parallel()
	p, err := pipeline.New(testkit.DB(t), pipeline.Config{Broker: pipeline.Postgres}, watermill.NopLogger{})
	require.NoError(t, err)
	_, err = Start(t.Context(), p)
	require.ErrorIs(t, err, outbox.ErrNotMigrated)
}

func TestStartEndsWithItsContextWhileTheDatabaseIsSilent(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	proxy, through := testkit.NewProxy(t, dsn)
	p, err := pipeline.Open(t.Context(), through, pipeline.Config{Broker: pipeline.Postgres}, watermill.NopLogger{})
	require.NoError(t, err)
	back := proxy.Silence()
	starting, endStart := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer endStart()
	context.AfterFunc(starting, func() { // Close would wait for the silent connections too
		back()
		proxy.Cut()
	})
	_, err = Start(starting, p)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorIs(t, p.Run(t.Context()), pipeline.ErrClosed)
}

func TestTheCallsTimeLimitFitsTheServicesCloseTimeout(t *testing.T) {
	t.Parallel()
	var log testkit.Log
	p := openService(t, &log)
	require.NoError(t, RegisterCharges(p, &fakeBank{}))
	stop, err := Start(t.Context(), p)
	require.NoError(t, err)
	require.NoError(t, stop())
	require.Empty(t, log.Errors("CloseTimeout"))
}
