//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/migrations"
)

// replica is a declared process with a pool of its own. Closing that pool silences it, as a kill does.
type replica struct {
	db       *sql.DB
	store    *inbox.Store
	messages <-chan *message.Message
	shutDown func()
}

func startReplica(t *testing.T, dsn string, workers int) replica {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r := replica{db: testkit.Open(t, "pgx", dsn), shutDown: cancel}
	process := roster.NewProcess(r.db, postgres.DefaultSchema, watermill.NopLogger{})
	process.Add(roster.Entry{Consumer: "projection", Topic: "orders", Others: true})
	subscriber, err := inbox.NewSubscriber(r.db, inbox.SubscriberConfig{Consumer: "projection", ClaimTime: time.Hour, CloseTimeout: time.Hour, Parallelism: workers}, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, subscriber.Close()) })
	r.messages, err = transport.Consumer{Process: process}.Subscribe(ctx, subscriber, "orders")
	require.NoError(t, err)
	r.store, err = inbox.NewStore(r.db, inbox.Config{})
	require.NoError(t, err)
	return r
}

func (r replica) receive(t *testing.T) *message.Message {
	t.Helper()
	msg := testkit.Await(t, r.messages, patience, "no event is claimed")
	t.Cleanup(func() { msg.Ack() })
	return msg
}

func TestAClaimEndsWithItsProcessAndNoSooner(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	dsn = testkit.As(t, dsn, migrations.Consumer)
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	claim := func(id string) (replica, *message.Message) {
		park(t, store, keyed(id, id))
		r := startReplica(t, dsn, 1)
		return r, r.receive(t)
	}
	killed, _ := claim("killed")
	draining, head := claim("head")
	parkBehind(t, store, keyed("follower", "head"))
	_, err = draining.store.Once(head.Context(), inHand(head), inbox.Limits{}, nothing)
	require.NoError(t, err)
	head.Ack()
	draining.receive(t)
	failed, msg := claim("in its backoff")
	_, err = store.ParkAgain(t.Context(), inHand(msg), failure, time.Hour)
	require.NoError(t, err)
	overtaken, _ := claim("older release")
	testkit.Exec(t, db, "update millrace.inbox set claim = claim + 1, due_at = now() + interval '1 hour' where event_id = 'older release'")
	park(t, store, keyed("undeclared", "undeclared"))
	_, undeclared := subscribe(t, db, inbox.SubscriberConfig{ClaimTime: time.Hour, Parallelism: 1})
	testkit.Receive(t, undeclared)
	closing, slow := claim("slow shutdown")
	closing.shutDown()
	full, hanging := claim("full pool")
	for _, r := range []replica{killed, draining, failed, overtaken} {
		require.NoError(t, r.db.Close())
	}

	survivor := startReplica(t, dsn, 10)
	full.db.SetMaxOpenConns(1)
	_, err = full.store.Once(t.Context(), inHand(hanging), inbox.Limits{HandlerTimeout: time.Hour}, func(context.Context, *sql.Tx) error {
		require.ElementsMatch(t, []string{"killed", "follower"}, []string{survivor.receive(t).UUID, survivor.receive(t).UUID})
		require.Eventually(t, func() bool {
			return testkit.Scan[bool](t, db, `select seen_at < now() - interval '20 seconds'
				from millrace.inbox join millrace.inbox_process on process = claimed_by where event_id = 'full pool'`)
		}, patience, 10*tick)
		return errEffect
	})
	require.ErrorIs(t, err, errEffect)
	for _, msg := range []*message.Message{hanging, slow} {
		outcome, err := store.ParkAgain(t.Context(), inHand(msg), failure, time.Hour)
		require.NoError(t, err)
		require.Equal(t, inbox.Parked, outcome, "the round counts: %s", msg.UUID)
	}
	select {
	case msg := <-survivor.messages:
		msg.Ack()
		require.Fail(t, "a wait has ended early", msg.UUID)
	default:
	}
}
