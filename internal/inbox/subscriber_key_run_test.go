package inbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// withoutPolls leaves a Subscriber only what its own work tells it.
var withoutPolls = inbox.SubscriberConfig{PollInterval: time.Hour, SweepInterval: time.Hour, ClaimTime: time.Hour}

// waiting parks the event a-1 of the key a, and blocks the events up to a-n.
func waiting(t *testing.T, store *inbox.Store, n int) {
	t.Helper()
	park(t, store, keyed("a-1", "a"))
	for i := 2; i <= n; i++ {
		parkBehind(t, store, keyed(fmt.Sprint("a-", i), "a"))
	}
}

// once runs an effect for a message, with the message's context.
func once(store *inbox.Store, msg *message.Message, effect func(context.Context, *sql.Tx) error) error {
	_, err := store.Once(msg.Context(), inHand(msg), inbox.Limits{}, effect)
	return err
}

// finish handles the next message, and returns its id.
func finish(t *testing.T, store *inbox.Store, messages <-chan *message.Message) string {
	t.Helper()
	msg := testkit.Receive(t, messages)
	require.Equal(t, "body of "+msg.UUID, string(msg.Payload))
	require.NoError(t, once(store, msg, nothing))
	msg.Ack()
	return msg.UUID
}

// countedConn counts round trips, because pgx writes once for each.
type countedConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// countedStore returns a store on one pgx connection, and the count of its round trips.
func countedStore(t *testing.T) (*inbox.Store, *sql.DB, *atomic.Int64) {
	t.Helper()
	_, dsn := testkit.MigratedDatabase(t)
	config, err := pgxpool.ParseConfig(dsn + "&pool_max_conns=1")
	require.NoError(t, err)
	var trips atomic.Int64
	config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return countedConn{conn, &trips}, err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	db := postgres.OpenOn(pool)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	return store, db, &trips
}

func TestAFollowerNeedsTheRoundTripsOfAnOrdinaryEvent(t *testing.T) {
	t.Parallel()
	store, db, trips := countedStore(t)
	waiting(t, store, 20)

	_, messages := subscribe(t, db, withoutPolls)
	var counts []int64
	for n := 1; n <= 20; n++ {
		before := trips.Load()
		require.Equal(testkit.Promise(t), fmt.Sprint("a-", n), finish(t, store, messages))
		counts = append(counts, trips.Load()-before)
	}
	slices.Sort(counts)
	require.EqualValues(t, 2, counts[len(counts)/2], "an effect without statements needs the opening and the commit: %v", counts)
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox_key"))
}

func TestALongKeyYieldsItsWorker(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	waiting(t, store, 20)
	park(t, store, keyed("b-1", "b"))
	config := withoutPolls
	config.Parallelism = 1
	_, messages := subscribe(t, db, config)
	var order []string
	for range 21 {
		order = append(order, finish(t, store, messages))
	}
	require.LessOrEqual(t, slices.Index(order, "b-1"), 16)
}

func TestAFollowerIsClaimedOnlyIfTheEventCommits(t *testing.T) {
	t.Parallel()
	for _, level := range []inbox.Isolation{inbox.ReadCommitted, inbox.Serializable} {
		forDrivers(t, func(t *testing.T, driver string) {
			_, dsn := testkit.MigratedDatabase(t)
			db := testkit.Open(t, driver, dsn)
			store, err := inbox.NewStore(db, inbox.Config{Isolation: level})
			require.NoError(t, err)
			waiting(t, store, 3)
			_, messages := subscribe(t, db, withoutPolls)
			follower := func() string {
				return testkit.Scan[string](t, db, "select concat_ws(' ', state, claim, due_at > millrace.clock()) from millrace.inbox where event_id = 'a-2'")
			}
			msg := testkit.Receive(t, messages)
			require.ErrorIs(t, once(store, msg, func(context.Context, *sql.Tx) error { return errEffect }), errEffect)
			require.Equal(t, "blocked 0", follower())
			require.NoError(t, once(store, msg, nothing))
			require.Equal(t, "parked 1 t", follower())
			msg.Ack()
			require.Equal(testkit.Promise(t), []string{"a-2", "a-3"}, []string{finish(t, store, messages), finish(t, store, messages)})
		})
	}
}

func TestAFollowerThatItsWorkerCannotEmitIsDueAtOnce(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*testing.T, *inbox.Store, *inbox.Subscriber, *message.Message){
		"the effect commits by itself": func(t *testing.T, store *inbox.Store, _ *inbox.Subscriber, msg *message.Message) {
			require.Error(t, once(store, msg, func(_ context.Context, tx *sql.Tx) error {
				require.NoError(t, tx.Commit())
				return errEffect
			}))
			msg.Nack()
		},
		"the message is answered early": func(t *testing.T, store *inbox.Store, subscriber *inbox.Subscriber, msg *message.Message) {
			msg.Ack()
			require.NoError(t, subscriber.Close())
			_, err := store.Once(context.WithoutCancel(msg.Context()), inHand(msg), inbox.Limits{}, nothing)
			require.NoError(t, err)
		},
		"the subscriber closes": func(t *testing.T, store *inbox.Store, _ *inbox.Subscriber, msg *message.Message) {
			require.NoError(t, once(store, msg, nothing))
			msg.Ack()
		},
	} {
		t.Run(name, func(t *testing.T) {
			store, db := newStore(t)
			waiting(t, store, 2)
			config := withoutPolls
			config.CloseTimeout = patience
			subscriber, messages := subscribe(t, db, config)
			end(t, store, subscriber, testkit.Receive(t, messages))
			require.NoError(t, subscriber.Close())
			_, messages = subscribe(t, db, withoutPolls)
			require.Equal(t, "a-2", finish(t, store, messages))
		})
	}
}

func TestALockedFollowerIsNotOvertaken(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	waiting(t, store, 3)
	holder := testkit.Begin(t, db)
	testkit.Exec(t, holder, "select from millrace.inbox where event_id = 'a-2' for update")
	_, messages := subscribe(t, db, withoutPolls)
	msg := testkit.Receive(t, messages)
	require.NoError(t, once(store, msg, func(context.Context, *sql.Tx) error { return holder.Rollback() }))
	msg.Ack()
	require.Equal(testkit.Promise(t), []string{"a-2", "a-3"}, []string{finish(t, store, messages), finish(t, store, messages)})
}

func TestAnEventThatIsReplayedDuringAKeysRunIsNotLeftBehind(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	waiting(t, store, 3)
	_, messages := subscribe(t, db, withoutPolls)
	msg := testkit.Receive(t, messages)
	giveUp(t, store, inHand(msg))
	msg.Ack()
	require.Equal(t, "a-2", finish(t, store, messages))
	require.NoError(t, store.Replay(t.Context(), "projection", "a-1", operator))
	require.Equal(testkit.Promise(t), []string{"a-3", "a-1"}, []string{finish(t, store, messages), finish(t, store, messages)})
}

func TestAPausedConsumerClaimsNoFollower(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	waiting(t, store, 2)
	_, messages := subscribe(t, db, withoutPolls)
	msg := testkit.Receive(t, messages)
	testkit.Exec(t, db, "insert into millrace.inbox_pause (consumer, actor, reason) values ('projection', 'ann', 'a test')")
	require.NoError(t, once(store, msg, nothing))
	msg.Ack()
	require.Equal(t, "parked 0", testkit.Scan[string](t, db, "select state || ' ' || claim from millrace.inbox where event_id = 'a-2'"))
}

func TestAPollFindsAnEventThatIsDueBeforeTheLastClaim(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, keyed("a-1", "a"))
	_, err := store.Park(t.Context(), keyed("b-1", "b"), failure, time.Hour, inbox.Block)
	require.NoError(t, err)
	_, messages := subscribe(t, db, inbox.SubscriberConfig{PollInterval: time.Millisecond})
	require.Equal(t, "a-1", finish(t, store, messages))
	testkit.Exec(t, db, "update millrace.inbox set due_at = '-infinity' where event_id = 'b-1'")
	require.Equal(t, "b-1", finish(t, store, messages))
}

func TestANewEventWaitsForAnEventThatIsReplayedDuringAKeysRun(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	waiting(t, store, 3)
	_, messages := subscribe(t, db, withoutPolls)
	first := testkit.Receive(t, messages)
	giveUp(t, store, inHand(first))
	first.Ack()

	second := testkit.Receive(t, messages)
	require.NoError(t, once(store, second, nothing)) // this claims a-3
	require.NoError(t, store.Replay(t.Context(), "projection", "a-1", operator))
	parkBehind(t, store, keyed("a-4", "a"))
	second.Ack()
	for _, id := range []string{"a-3", "a-1", "a-4"} {
		require.Equal(testkit.Promise(t), id, finish(t, store, messages))
	}
}
