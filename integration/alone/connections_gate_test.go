//go:build gate

package alone_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

// limitedDatabase returns the address of a service's role, and a function that limits its connections.
func limitedDatabase(t *testing.T) (db *sql.DB, dsn string, limit func(n string)) {
	db, dsn = newDatabase(t)
	dsn = testkit.As(t, dsn, migrations.Writer, migrations.Relay, migrations.Consumer)
	login, err := url.Parse(dsn)
	require.NoError(t, err)
	return db, dsn, func(n string) { testkit.Exec(t, db, "alter role "+login.User.Username()+" connection limit "+n) }
}

// awaitError waits for an Error line whose error has the text.
func awaitError(t *testing.T, logger *watermill.CaptureLoggerAdapter, text string) {
	t.Helper()
	testkit.Eventually(t, func() bool {
		return slices.ContainsFunc(logger.Captured()[watermill.ErrorLogLevel], func(line watermill.CapturedMessage) bool {
			return strings.Contains(fmt.Sprint(line.Err), text)
		})
	}, time.Minute, 5*time.Millisecond)
}

func TestALimitOnConnectionsNamesThePoolThatFits(t *testing.T) {
	t.Parallel()
	_, dsn, limit := limitedDatabase(t)
	config := onPostgres
	start := func(dsn string) (*pipeline.Pipeline, []watermill.CapturedMessage) {
		logger := watermill.NewCaptureLogger()
		p, err := pipeline.Open(t.Context(), dsn, config, logger)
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
	config.ConsumeOnly = true
	_, logged = start(dsn + "&pool_max_conns=9")
	require.Empty(t, logged, "it has no relay's connections")

	limit("0")
	p.Pool().Reset()
	require.ErrorContains(t, p.JoinTx(t.Context(), func(context.Context, *sql.Tx) error { return nil }), "lower pool_max_conns")
}

func TestOpenWaitsForAFullServer(t *testing.T) {
	t.Parallel()
	_, dsn, limit := limitedDatabase(t)
	limit("0")
	waiting := func(ctx context.Context) <-chan error {
		logger, opened := watermill.NewCaptureLogger(), make(chan error, 1)
		go func() {
			p, err := pipeline.Open(ctx, dsn, onPostgres, logger)
			if err == nil {
				err = p.Close()
			}
			opened <- err
		}()
		awaitError(t, logger, "lower pool_max_conns")
		return opened
	}
	ctx, cancel := context.WithCancel(t.Context())
	opened := waiting(ctx)
	cancel()
	err := testkit.Receive(t, opened)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorContains(t, err, "lower pool_max_conns")

	opened = waiting(t.Context())
	limit("-1")
	require.NoError(t, testkit.Receive(t, opened))
}

func TestAFullServerDoesNotEndRun(t *testing.T) {
	t.Parallel()
	db, dsn, limit := limitedDatabase(t)
	write(t, open(t, dsn, onPostgres), 1, 1, 3)
	limit("0")
	config := onPostgres
	config.Forwarder.Outbox.MinBackoff, config.Subscriber.CommitInterval = 10*time.Millisecond, 50*time.Millisecond
	start := func(routes ...handlers.Route) (p *pipeline.Pipeline, logger *watermill.CaptureLoggerAdapter, stop func()) {
		logger = watermill.NewCaptureLogger()
		p, err := pipeline.New(testkit.Open(t, "pgx", dsn), config, logger)
		require.NoError(t, err)
		if len(routes) > 0 {
			require.NoError(t, p.Consume("books", handlers.ConsumerConfig{}, routes...))
		}
		ended := make(chan error, 1)
		go func() { ended <- p.Run(t.Context()) }()
		select {
		case <-p.Running():
		case err := <-ended:
			require.FailNow(t, "Run has ended", "%v", err)
		}
		awaitError(t, logger, "lower pool_max_conns")
		return p, logger, func() { require.NoError(t, errors.Join(p.Close(), <-ended)) }
	}
	_, _, stop := start()
	stop()

	// The relay still makes its checks before it sends.
	const setPosition = "select setval(pg_get_serial_sequence('millrace.outbox', 'position'), $1)"
	testkit.Exec(t, db, setPosition, 1)
	p, logger, stop := start(deposited.On(book("books")))
	defer stop()
	limit("-1")
	awaitError(t, logger, outboxdb.ErrSequenceBehind.Error())
	require.Zero(t, p.RelayStats().Sent)
	require.ErrorContains(t, p.Health(t.Context()), "relay")

	testkit.Exec(t, db, setPosition, 3)
	await(t, db, "count(*) = 3 from entry")
	requireOnceAndInOrder(t, db, 3)
}

func TestOpensPoolClosesIdleConnectionsUnlessTheURLKeepsThem(t *testing.T) {
	t.Parallel()
	_, dsn := newDatabase(t)
	pool := open(t, dsn, onPostgres).Pool().Config()
	require.LessOrEqual(t, pool.MaxConnIdleTime+pool.HealthCheckPeriod, 15*time.Second)
	pool = open(t, dsn+"&pool_max_conn_idle_time=1h&pool_health_check_period=2m", onPostgres).Pool().Config()
	require.Equal(t, time.Hour, pool.MaxConnIdleTime)
	require.Equal(t, 2*time.Minute, pool.HealthCheckPeriod)
}

func TestASmallPoolLimitsOnlyHandlersWithATransaction(t *testing.T) {
	t.Parallel()
	_, dsn := newDatabase(t)
	config := onPostgres
	config.ConsumeOnly, config.Upkeep.Mode = true, pipeline.UpkeepOff
	for _, noTransaction := range []bool{true, false} {
		logger := watermill.NewCaptureLogger()
		p, err := pipeline.Open(t.Context(), dsn+"&pool_max_conns=2", config, logger)
		require.NoError(t, err)
		_, err = p.SubscriberWith("mails", handlers.ConsumerConfig{NoTransaction: noTransaction, Parallelism: 16})
		require.NoError(t, err)
		testkit.Run(t, p)()
		require.Equal(t, !noTransaction, strings.Contains(fmt.Sprint(logger.Captured()), "The pool limits"))
	}
}
