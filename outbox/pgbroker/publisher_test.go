package pgbroker_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/outbox/pgbroker"
)

const (
	appendOne = `select millrace.append_log('orders', array[$1], 1, millrace.clock(), false, coalesce($2, millrace.anchor()))`
	// olderRelay is how the relays of 0.1 to 0.4 register.
	olderRelay = `insert into millrace.outbox_relay (relay_id, name, lease_ms, lease_until) values (gen_random_uuid(), 'old', 1, now())`
)

func TestNoAppendCommitsBehindAReader(t *testing.T) {
	s := newSystem(t)
	s.send("a1")
	r := s.read(billing)
	s.write(s.db, "a2", "a3")
	slow, second := testkit.Begin(t, s.db), make(chan error, 1)
	testkit.Exec(t, slow, appendOne, "a2", nil)
	go func() {
		_, err := s.db.Exec(appendOne, "a3", nil)
		second <- err
	}()
	testkit.AwaitLocks(t, s.db, 1)
	require.NoError(t, slow.Commit())
	require.NoError(t, testkit.Receive(t, second))
	r.gets("a1", "a2", "a3")
}

func TestNothingOvertakesAFailedAppend(t *testing.T) {
	s := newSystem(t)
	// Another batch may or may not be in flight behind an early append. But the rest of its own batch always follows the first full row.
	testkit.Exec(t, s.db, `create sequence appends; create sequence full_rows; alter table millrace.outbox_log
		add check (nextval('public.appends') not in (2, 4) and (events < 500 or nextval('public.full_rows') > 1))`)
	ids := numbered("a", 2600)
	s.write(s.db, ids...)
	testkit.Run(t, s.relay())
	s.read(billing).gets(ids...)
	require.Equal(t, 3, testkit.Scan[int](t, s.db, `select last_value - (select count(*) from millrace.outbox_log) from appends`))
}

type oneByOne struct{ *pgbroker.Publisher }

func (p oneByOne) Produce(ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(int, event.Receipt, error)) {
	for i := range msgs {
		p.Publisher.Produce(ctx, topic, generation, msgs[i:i+1], func(_ int, r event.Receipt, err error) { onResult(i, r, err) })
	}
}

func TestAWrapperMaySplitABatch(t *testing.T) {
	s := newSystem(t)
	s.write(s.db, "a1", "a2", "a3")
	b, db := s.broker(s.relayDSN)
	relay, err := forwarder.NewForwarder(db, oneByOne{b.Publisher()}, forwarder.Config{}, nil)
	require.NoError(t, err)
	testkit.Run(t, relay)
	s.read(billing).gets("a1", "a2", "a3")
}

func TestARowOfTheLogIsBounded(t *testing.T) {
	s := newSystem(t)
	s.send(numbered("a", 1200)...)
	require.Equal(t, 500, testkit.Scan[int](t, s.db, `select max(events) from millrace.outbox_log`))
	testkit.Exec(t, s.db, `insert into millrace.outbox (event_id, topic, payload) select n, 'scans', repeat('x', 600000)::bytea from generate_series(1, 6) n`)
	s.send()
	require.LessOrEqual(t, testkit.Scan[int](t, s.db, `select max(events) from millrace.outbox_log where topic = 'scans'`), 2)
}

func TestAnAppendChecksTheAnchor(t *testing.T) {
	s := newSystem(t)
	s.send("a1")
	_, err := s.db.Exec(appendOne, "a1", "of the old primary")
	require.Equal(t, postgres.WrongAnchor, postgres.State(err))
}

func (s system) relayOutside() error {
	f, err := forwarder.NewForwarder(s.db, gochannel.NewGoChannel(gochannel.Config{}, nil), forwarder.Config{}, nil)
	require.NoError(s, err)
	_, err = f.RunOnce(s.Context(), 1)
	return err
}

func TestRelaysOfAnotherBrokerAreRefused(t *testing.T) {
	s := newSystem(t)
	s.send("a1")
	require.ErrorContains(t, s.relayOutside(), "PostgreSQL is the broker")
	_, err := s.db.Exec(olderRelay)
	require.Equal(t, postgres.WrongBroker, postgres.State(err))
}

func TestOfTwoFirstStartsOnlyOneChooses(t *testing.T) {
	s := newSystem(t)
	late := testkit.Begin(t, s.db)
	testkit.Exec(t, late, `set transaction isolation level repeatable read; select millrace.broker()`)
	testkit.Exec(t, s.db, olderRelay)
	_, err := late.Exec(`select millrace.require_broker('postgres')`)
	require.Equal(t, postgres.SerializationFailure, postgres.State(err))
}

func TestARelayCannotChangeEvents(t *testing.T) {
	s := newSystem(t)
	b, db := s.broker(s.relayDSN)
	_, err := forwarder.NewForwarder(db, b.Publisher(), forwarder.Config{
		Middlewares: []message.HandlerMiddleware{middleware.Recoverer}, PackMetadata: true, Outbox: outbox.SubscriberConfig{Schema: "other"},
	}, nil)
	require.Regexp(t, "(?s)Middlewares.*PackMetadata.*Outbox.Schema", err)
	require.ErrorContains(t, b.Publisher().Publish("orders", message.NewMessage("a1", nil)), "write events to the outbox")
}
