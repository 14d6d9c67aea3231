package pgbroker_test

import (
	"cmp"
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/outbox/pgbroker"
)

const often = 20 * time.Millisecond

// system is an outbox with the topic orders. Its relays and subscribers have only their own privileges, and share no Broker.
type system struct {
	*testing.T
	db                    *sql.DB
	relayDSN, consumerDSN string
}

func newSystem(t *testing.T) system {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	return system{t, db, testkit.As(t, dsn, migrations.Relay), testkit.As(t, dsn, migrations.Consumer)}
}

func (s system) broker(dsn string) (*pgbroker.Broker, *sql.DB) {
	db := testkit.Open(s, testkit.Driver(s), dsn)
	b, err := pgbroker.New(db, pgbroker.Config{DirectURL: dsn}, nil)
	require.NoError(s, err)
	return b, db
}

func (s system) relay() *forwarder.Forwarder {
	b, db := s.broker(s.relayDSN)
	config := outbox.SubscriberConfig{PollInterval: often, MinBackoff: often, MaxBackoff: often}
	f, err := forwarder.NewForwarder(db, b.Publisher(), forwarder.Config{Outbox: config}, nil)
	require.NoError(s, err)
	return f
}

// write writes events whose key is the first letter of their id.
func (s system) write(to testkit.Querier, ids ...string) {
	testkit.Exec(s, to, `insert into millrace.outbox (event_id, topic, partition_key, payload)
		select id, 'orders', left(id, 1), id::bytea from unnest($1::text[]) id`, pq.Array(ids))
}

// send writes events, and relays all that are pending.
func (s system) send(ids ...string) {
	s.write(s.db, ids...)
	_, err := s.relay().RunOnce(s.Context(), 10_000)
	require.NoError(s, err)
}

func (s system) await(condition string) {
	s.Helper()
	require.EventuallyWithT(s, func(c *assert.CollectT) {
		var holds bool
		require.NoError(c, s.db.QueryRow("select "+condition).Scan(&holds))
		require.True(c, holds, condition)
	}, time.Minute, often)
}

type reader struct {
	*pgbroker.Subscriber
	t        *testing.T
	messages <-chan *message.Message
}

var billing = pgbroker.SubscriberConfig{Consumer: "billing"}

func (s system) subscriber(config pgbroker.SubscriberConfig) *pgbroker.Subscriber {
	config.SaveInterval, config.CloseTimeout = cmp.Or(config.SaveInterval, often), cmp.Or(config.CloseTimeout, often)
	b, _ := s.broker(s.consumerDSN)
	subscriber, err := b.NewSubscriber(config)
	require.NoError(s, err)
	s.Cleanup(func() { require.NoError(s, subscriber.Close()) })
	return subscriber
}

func (s system) subscribe(subscriber *pgbroker.Subscriber) reader {
	messages, err := subscriber.Subscribe(s.Context(), "orders")
	require.NoError(s, err)
	return reader{subscriber, s.T, messages}
}

func (s system) read(config pgbroker.SubscriberConfig) reader {
	return s.subscribe(s.subscriber(config))
}

// hold requires the next event, and leaves it unanswered.
func (r reader) hold(id string) *message.Message {
	r.t.Helper()
	msg := testkit.Receive(r.t, r.messages)
	require.Equal(testkit.Promise(r.t), id, msg.UUID)
	return msg
}

func (r reader) gets(ids ...string) {
	r.t.Helper()
	for _, id := range ids {
		r.hold(id).Ack()
	}
}

func numbered(key string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint(key, i+1))
	}
	return ids
}

func (r reader) awaitTrouble() (err error) {
	require.Eventually(r.t, func() bool { err = r.Health(); return err != nil }, time.Minute, often)
	return err
}

func (r reader) awaitHandled(n int64) {
	r.t.Helper()
	testkit.Eventually(r.t, func() bool { stats := r.Stats(); return len(stats) == 1 && stats[0].Saved == n }, time.Minute, often)
}
