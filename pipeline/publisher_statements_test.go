package pipeline_test

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// numbered returns n messages. Each has the name and its number as its payload, and under the metadata keys.
func numbered(ctx context.Context, name string, n int, keys ...string) (list []*message.Message) {
	for i := range n {
		msg := plain(ctx, fmt.Sprint(name, "-", i))
		for _, key := range keys {
			msg.Metadata[key] = string(msg.Payload)
		}
		list = append(list, msg)
	}
	return list
}

func payloadsOf(list []*message.Message) (payloads []string) {
	for _, msg := range list {
		payloads = append(payloads, string(msg.Payload))
	}
	return payloads
}

// publishing publishes to orders in the background.
func (s *sender) publishing(messages ...*message.Message) <-chan error {
	result := make(chan error, 1)
	go func() { result <- s.Publisher().Publish("orders", messages...) }()
	return result
}

// wire is a driver's dialer. It counts requests, and loses the answer to one of them.
type wire struct {
	requests, cutAt atomic.Int64
	late            bool        // that request reaches the server only with the call of withheld
	withheld        chan func() // returns once the server has dealt with that request
}

func (w *wire) Dial(network, address string) (net.Conn, error) {
	conn, err := net.Dial(network, address)
	return &socket{Conn: conn, wire: w}, err
}

func (w *wire) DialTimeout(network, address string, _ time.Duration) (net.Conn, error) {
	return w.Dial(network, address)
}

type socket struct {
	net.Conn
	*wire
	cut atomic.Bool
}

func (s *socket) Write(request []byte) (int, error) {
	const cancelCode, syncMessage = "\x04\xd2\x16\x2e", "S\x00\x00\x00\x04"
	switch {
	case s.cut.Load() || bytes.Index(request, []byte(cancelCode)) == 4: // pgx would cancel the statement whose answer it has lost
		return 0, io.ErrClosedPipe
	case request[0] != 'Q' && !bytes.HasSuffix(request, []byte(syncMessage)), s.requests.Add(1) != s.cutAt.Load():
		return s.Conn.Write(request)
	}
	s.cut.Store(true)
	request = slices.Clone(request)
	send := sync.OnceFunc(func() { _, _ = s.Conn.Write(request) })
	if !s.late {
		send()
	}
	s.withheld <- func() {
		defer s.Conn.Close()
		_ = s.SetDeadline(time.Time{})
		send()
		_ = s.Conn.(*net.TCPConn).CloseWrite()
		_, _ = io.Copy(io.Discard, s.Conn)
	}
	return len(request), nil
}

func (s *socket) Read(answer []byte) (int, error) {
	if s.cut.Load() {
		return 0, io.EOF
	}
	return s.Conn.Read(answer)
}

func (s *socket) Close() error {
	if s.cut.Load() {
		return nil
	}
	return s.Conn.Close()
}

// newWiredSender returns a sender whose pipeline has one connection, on a wire. The sender's db is another pool.
func newWiredSender(t *testing.T, driver, dsn string) (*sender, *wire) {
	t.Helper()
	w := &wire{withheld: make(chan func(), 1)}
	var db *sql.DB
	if driver == "pgx" {
		config, err := pgx.ParseConfig(dsn)
		require.NoError(t, err)
		config.DialFunc = func(_ context.Context, network, address string) (net.Conn, error) { return w.Dial(network, address) }
		db = stdlib.OpenDB(*config, stdlib.OptionShouldPing(func(context.Context, stdlib.ShouldPingParams) bool { return false }))
	} else {
		connector, err := pq.NewConnector(dsn)
		require.NoError(t, err)
		connector.Dialer(w)
		db = sql.OpenDB(connector)
	}
	t.Cleanup(func() { _ = db.Close() })
	s := newSenderOn(t, db, pipeline.Config{Broker: pipeline.Postgres})
	db.SetMaxOpenConns(1)
	s.db = testkit.Open(t, "postgres", dsn)
	return s, w
}

func TestARepeatWaitsForAFirstTryThatIsStillRunning(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `create function hold() returns trigger language plpgsql as $$ begin
			perform pg_advisory_xact_lock_shared(7);
			assert current_setting('synchronous_commit') = 'on';
			return null;
		end $$;
		create constraint trigger hold after insert on millrace.outbox initially deferred for each row execute function hold()`)
	var want []string
	for _, settings := range []string{"&synchronous_commit=off", "&default_transaction_isolation=serializable"} {
		s, w := newWiredSender(t, "pgx", dsn+settings)
		list := numbered(t.Context(), settings, 2, event.PartitionKeyKey)
		s.publish("orders", list[0])
		holder := testkit.Begin(t, db)
		testkit.Exec(t, holder, "select pg_advisory_xact_lock(7)")
		w.cutAt.Store(w.requests.Load() + 1)
		result := s.publishing(list[1])
		testkit.AwaitLocks(t, db, 2)
		require.NoError(t, holder.Commit())
		require.NoError(t, testkit.Receive(t, result))
		testkit.Receive(t, w.withheld)()
		want = append(want, payloadsOf(list)...)
		require.Equal(testkit.Promise(t), want, s.payloads())
	}
}

func TestNoDelayedRequestCommitsAChosenIDAfterLookup(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	s, w := newWiredSender(t, "pgx", dsn)
	list := numbered(t.Context(), "a", 2, event.IDKey)
	s.publish("orders", list[0])
	testkit.Exec(t, db, "alter table millrace.outbox add constraint refuses_repeat check (false) not valid")
	w.late = true
	w.cutAt.Store(w.requests.Load() + 1)
	require.Error(t, s.Publisher().Publish("orders", list[1]))
	testkit.Exec(t, db, "alter table millrace.outbox drop constraint refuses_repeat")
	outcome, err := outbox.Lookup(t.Context(), db, "a-1")
	require.NoError(t, err)
	require.False(t, outcome.Committed)

	testkit.Receive(t, w.withheld)()

	require.Equal(testkit.Promise(t), []string{"a-0"}, s.payloads())
}

func TestAListKeepsItsOrderThroughConflicts(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	list := numbered(t.Context(), "a", 250, event.IDKey)
	for _, i := range []int{20, 22} {
		list[i].Metadata = message.Metadata{event.AggregateTypeKey: "order", event.AggregateIDKey: "7", event.AggregateVersionKey: "3"}
	}
	list[202].Metadata[event.IDKey] = "a-200"
	rival := testkit.Begin(t, s.db) // no read could find its events
	ctx := event.ContextWithTx(t.Context(), rival)
	s.publish("orders", plain(ctx, "other", event.IDKey, "a-5"), plain(ctx, "a-120", event.IDKey, "a-120"), plain(ctx, "other", event.IDKey, "a-249"))
	result := s.publishing(list...)
	testkit.AwaitLocks(t, s.db, 1)
	require.NoError(t, rival.Commit())
	require.NoError(t, testkit.Receive(t, result))
	assert.Equal(testkit.Promise(t), slices.Delete(payloadsOf(list), 120, 121), s.payloads()[3:])
}

func TestAListThatExceedsAStatementStopsAtAConflictToo(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	list := numbered(t.Context(), "a", 10, event.IDKey, event.TypeKey)
	want := payloadsOf(list)
	for _, msg := range list {
		msg.Payload = []byte(strings.Repeat("x", 900_000))
	}
	s.publish("orders", plain(t.Context(), "other", event.IDKey, "a-8"))
	s.publish("orders", list...)
	assert.Equal(testkit.Promise(t), want, s.column("event_type")[1:])
}

func TestAListCommitsWholeOrNotAtAll(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	testkit.Exec(t, s.db, "alter table millrace.outbox add check (payload <> 'refused')")
	twice := plain(t.Context(), "a", event.IDKey, "7")
	for _, list := range [][]*message.Message{numbered(t.Context(), "a", 2), numbered(t.Context(), "a", 100), {twice, twice}} {
		require.Error(t, s.Publisher().Publish("orders", append(list, plain(t.Context(), "refused"))...))
	}
	assert.Empty(t, s.payloads())
}
