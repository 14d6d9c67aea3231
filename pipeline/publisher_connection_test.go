package pipeline_test

import (
	"bytes"
	"context"
	"database/sql"
	"io"
	"net"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// cutFirst ends the connections of the first n inserts into the outbox, at the trigger's time.
func (s *sender) cutFirst(n int, when string) {
	testkit.Exec(s.t, s.db, `create sequence cuts;
		create function cut() returns trigger language plpgsql as $$ begin
			if nextval('public.cuts') <= `+strconv.Itoa(n)+` then perform pg_terminate_backend(pg_backend_pid()), pg_sleep(10); end if;
			return null;
		end $$;
		create constraint trigger cut after insert on millrace.outbox `+when+` for each row execute function cut()`)
}

func TestPublisherOutlastsAConnectionThatIsLostBeforeCommit(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	s.cutFirst(1, "initially immediate")
	s.publish("orders", message.NewMessage("1", []byte("a")))
	require.Equal(t, []string{"a"}, s.payloads())
	require.Empty(t, s.log.Captured()[watermill.ErrorLogLevel])
}

func TestPublisherRepeatsNoTransactionThatMayHaveCommitted(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	s.cutFirst(1, "initially deferred")
	require.ErrorIs(t, s.Publisher().Publish("orders", numbered(t.Context(), "a", 2, event.IDKey)...), outbox.ErrOutcomeUnknown)
	require.Empty(t, s.payloads())
}

func TestPublisherGivesUpAfterThreeLostConnections(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	s.cutFirst(3, "initially immediate")
	err := s.Publisher().Publish("orders", numbered(t.Context(), "a", 2, event.IDKey)...)
	require.Error(t, err)
	require.NotErrorIs(t, err, outbox.ErrOutcomeUnknown)
	require.Empty(t, s.payloads())
}

func TestARefusalProvesNothingAboutAnEarlierTry(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	s.cutFirst(1, "initially deferred")
	testkit.Exec(t, s.db, "create sequence tries; alter table millrace.outbox add check (nextval('public.tries') = 1)")
	require.ErrorIs(t, s.Publisher().Publish("orders", plain(t.Context(), "a")), outbox.ErrOutcomeUnknown)
	err := s.Publisher().Publish("orders", plain(t.Context(), "b"))
	require.Error(t, err)
	require.NotErrorIs(t, err, outbox.ErrOutcomeUnknown)
}

// doomed is a client's socket. Once any socket has carried the fatal word, all that were open then read the end of their stream.
type doomed struct {
	net.Conn
	fatal *atomic.Pointer[string]
	cuts  *atomic.Int64
	born  int64 // cuts at that time
}

func (c doomed) Write(request []byte) (int, error) {
	if word := c.fatal.Load(); word != nil && bytes.Contains(request, []byte(*word)) && c.fatal.CompareAndSwap(word, nil) {
		c.cuts.Add(1)
	}
	if c.cuts.Load() > c.born {
		_ = c.Conn.(*net.TCPConn).CloseWrite() // the server then closes its side; a second call may fail
		return len(request), nil
	}
	return c.Conn.Write(request)
}

// A proxy that restarts closes all connections, and the server sends no error first.
func TestAConnectionThatClosesWithoutAWordIsLostOnPGX(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	config, err := pgxpool.ParseConfig(dsn)
	require.NoError(t, err)
	var fatal atomic.Pointer[string]
	var cuts atomic.Int64
	config.ConnConfig.DialFunc = func(_ context.Context, network, address string) (net.Conn, error) {
		conn, err := net.Dial(network, address)
		return doomed{conn, &fatal, &cuts, cuts.Load()}, err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	db := pgxtx.OpenDB(pool)
	defer db.Close()
	s := newSenderOn(t, db, pipeline.Config{Broker: pipeline.Postgres})

	words := []string{"outbox_shard", "generate_series", "the payload"}
	for _, word := range words {
		pool.Reset() // so that the statements' texts are sent again
		require.NoError(t, pool.AcquireFunc(t.Context(), func(*pgxpool.Conn) error { return pool.Ping(t.Context()) }), "leaves two idle connections")
		fatal.Store(&word)
		s.publish("orders", message.NewMessage("", []byte(word)))
		require.Nil(t, fatal.Load(), word)
	}
	require.Equal(testkit.Promise(t), words, s.payloads())

	ask := func(on postgres.Querier) error {
		return postgres.QueryRow(t.Context(), on, "select 'fatal'").Scan(new(string))
	}
	for name, work := range map[string]func() error{
		"a statement":   func() error { return ask(s.db) },
		"a transaction": func() error { return postgres.Tx{}.Run(t.Context(), s.db, func(tx *sql.Tx) error { return ask(tx) }) },
		"the outbox": func() error {
			return s.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
				return outbox.WithEventIDs(s.Outbox()).Publish("orders", message.NewMessageWithContext(ctx, "", []byte("fatal")))
			})
		},
	} {
		fatal.Store(new("fatal"))
		err := work()
		require.True(t, inbox.IsInfrastructure(err), "%s: %v", name, err)
	}
	truncated := postgres.Tx{}.Run(t.Context(), s.db, func(*sql.Tx) error { return io.ErrUnexpectedEOF })
	require.False(t, inbox.IsInfrastructure(truncated), "the connection works")
}
