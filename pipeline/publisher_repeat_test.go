package pipeline_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// deaf is a client's socket that breaks when the server answers the request with the fatal word.
type deaf struct {
	net.Conn
	fatal *atomic.Pointer[string]
	asked atomic.Bool
}

func (c *deaf) Write(request []byte) (int, error) {
	if word := c.fatal.Load(); word != nil && bytes.Contains(request, []byte(*word)) && c.fatal.CompareAndSwap(word, nil) {
		c.asked.Store(true)
	}
	return c.Conn.Write(request)
}

func (c *deaf) Read(answer []byte) (int, error) {
	n, err := c.Conn.Read(answer)
	if c.asked.Load() {
		return 0, io.EOF
	}
	return n, err
}

// newDeafSender returns a sender that loses the answer to the first request with that word. Its outbox refuses the INSERTs while the table
// closed has a row. The first INSERT adds that row, so that no further try of the same Publish finds out what has happened.
func newDeafSender(t *testing.T, word string) *sender {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `create table closed (); create sequence inserts;
		create function close_once() returns trigger language plpgsql as $$ begin
			if exists (select from public.closed) then raise 'closed'; end if;
			if nextval('public.inserts') = 1 then insert into public.closed default values; end if;
			return null;
		end $$;
		create trigger close_once before insert on millrace.outbox execute function close_once()`)
	config, err := pgx.ParseConfig(dsn)
	require.NoError(t, err)
	var fatal atomic.Pointer[string]
	fatal.Store(&word)
	config.DialFunc = func(_ context.Context, network, address string) (net.Conn, error) {
		conn, err := net.Dial(network, address)
		return &deaf{Conn: conn, fatal: &fatal}, err
	}
	db = stdlib.OpenDB(*config)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return newSenderOn(t, db, pipeline.Config{Broker: pipeline.Postgres})
}

func TestARepeatAfterAnUnknownOutcomeIsTheSameEvent(t *testing.T) {
	t.Parallel()
	const inStatement, atCommit = "the payment", "commit\x00"
	payment := func(metadata ...string) *message.Message { return plain(t.Context(), inStatement, metadata...) }
	versioned := payment(event.AggregateTypeKey, "a", event.AggregateIDKey, "1", event.AggregateVersionKey, "1")
	poisoned := payment(event.IDKey, "e-1", wmiddleware.PoisonedTopicKey, "in", wmiddleware.ReasonForPoisonedKey, "bad")
	for name, c := range map[string]struct {
		lost     string
		messages []*message.Message
	}{
		"one message":        {inStatement, []*message.Message{payment()}},
		"two equal messages": {inStatement, []*message.Message{payment(), payment()}},
		"a transaction":      {atCommit, []*message.Message{versioned, payment()}},
		"a poison copy":      {atCommit, []*message.Message{poisoned}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, n := newDeafSender(t, c.lost), len(c.messages)
			publisher := outbox.WithKeys(s.Publisher(), oneKey) // it passes on copies
			require.ErrorIs(t, publisher.Publish("payments", c.messages...), outbox.ErrOutcomeUnknown)
			require.Len(t, s.payloads(), n)
			require.ErrorContains(t, publisher.Publish("payments", c.messages...), "closed")
			testkit.Exec(t, s.db, "delete from closed")

			require.NoError(t, publisher.Publish("refunds", payment()))
			require.NoError(t, s.Publisher().Publish("payments", payment(event.PartitionKeyKey, "another")))
			require.Len(testkit.Promise(t), s.payloads(), n+2, "another topic or another key makes another event")

			c.messages[0].Metadata[event.TraceparentKey] = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
			require.NoError(t, publisher.Publish("payments", c.messages...))
			require.Len(testkit.Promise(t), s.payloads(), n+2, "the repeat")
			require.NoError(t, publisher.Publish("payments", c.messages...))
			require.Len(testkit.Promise(t), s.payloads(), 2*n+2, "after a success, each Publish is a new event again")
		})
	}
}

func TestAMessageIsNoRepeatAfterAnotherOneWithItsUUIDAndKey(t *testing.T) {
	t.Parallel()
	s := newDeafSender(t, "door is open")
	require.ErrorIs(t, s.Publisher().Publish("doors", plain(t.Context(), "door is open")), outbox.ErrOutcomeUnknown)
	testkit.Exec(t, s.db, "delete from closed")
	s.publish("doors", plain(t.Context(), "door is shut"))
	s.publish("doors", plain(t.Context(), "door is open"))
	require.Equal(testkit.Promise(t), []string{"door is open", "door is shut", "door is open"}, s.payloads())
}

func TestARepeatWritesTheEventsThatHadNotCommitted(t *testing.T) {
	t.Parallel()
	s, list := newSender(t, pipeline.Config{Broker: pipeline.Postgres}), numbered(t.Context(), "a", outboxdb.DefaultMaxRows+1)
	s.cutFirst(1, "initially deferred")
	require.ErrorIs(t, s.Publisher().Publish("orders", list...), outbox.ErrOutcomeUnknown)
	s.publish("orders", list...)
	require.Equal(testkit.Promise(t), payloadsOf(list), s.payloads())
}

func TestOnlyThePublishersOwnTransactionGetsAnIdleLimit(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	testkit.Exec(t, s.db, `create table limits (n serial, idle text);
		create function note() returns trigger language plpgsql as $$ begin
			insert into public.limits (idle) values (current_setting('idle_in_transaction_session_timeout'));
			return null;
		end $$;
		create trigger note after insert on millrace.outbox execute function note()`)
	s.publish("orders", numbered(t.Context(), "long", outboxdb.DefaultMaxRows+1)...)
	s.publish("orders", numbered(t.Context(), "chosen", 1, event.IDKey)...)
	tx := testkit.Begin(t, s.DB())
	s.publish("orders", numbered(event.ContextWithTx(t.Context(), tx), "joined", 2, event.IDKey)...)
	require.NoError(t, tx.Commit())
	require.Equal(t, []string{"10s", "10s", "10s", "0"}, testkit.Column[string](t, s.db, "select idle from limits order by n"))
}

func TestTheRepeatOfACommittedListTakesFewStatements(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string][]string{"generated": nil, "chosen": {event.IDKey}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, list := newDeafSender(t, "commit\x00"), numbered(t.Context(), "a", 10*outboxdb.DefaultMaxRows, keys...)
			testkit.Exec(t, s.db, "select nextval('inserts')") // the outbox stays open
			require.ErrorIs(t, s.Publisher().Publish("orders", list...), outbox.ErrOutcomeUnknown)
			before := testkit.Scan[int](t, s.db, "select last_value from inserts")
			list = append(list, numbered(t.Context(), "b", 2, keys...)...)
			s.publish("orders", list...)
			require.Equal(testkit.Promise(t), payloadsOf(list), s.payloads())
			require.Less(t, testkit.Scan[int](t, s.db, "select last_value from inserts")-before, 5)
		})
	}
}
