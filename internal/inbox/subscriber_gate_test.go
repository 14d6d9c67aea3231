//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestAKilledHolderKeepsAnEventNoLongerThanItsClaim(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, keyed("e-1", "a"))
	config := inbox.SubscriberConfig{PollInterval: time.Millisecond, ClaimTime: time.Second}
	_, killed := subscribe(t, db, config)
	testkit.Receive(t, killed) // it does nothing more
	_, other := subscribe(t, db, config)
	handle(t, store, inHand(testkit.Receive(t, other)))
}

func TestAHolderFrozenInItsTransactionDoesNotBlockItsKeyForEver(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, keyed("e-1", "a"))
	parkBehind(t, store, keyed("e-2", "a"))
	config := inbox.SubscriberConfig{PollInterval: time.Millisecond, ClaimTime: time.Second, Parallelism: 1}
	_, messages := subscribe(t, db, config)
	thaw, frozen := make(chan struct{}), make(chan error, 1)
	msg := testkit.Receive(t, messages)
	go func() {
		_, err := store.Once(t.Context(), inHand(msg), inbox.Limits{IdleTimeout: 500 * time.Millisecond}, func(context.Context, *sql.Tx) error {
			<-thaw
			return nil
		})
		frozen <- err
	}()
	_, other := subscribe(t, db, config)
	handle(t, store, inHand(testkit.Receive(t, other)))
	close(thaw)
	err := <-frozen
	require.True(t, inbox.IsInfrastructure(err), "%v", err)
	states(t, store, map[string]string{"e-1": "done", "e-2": "parked"})
}

func TestReplicasTogetherMakeOneAttemptEachTimeAnEventIsDue(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		_, dsn := testkit.MigratedDatabase(t)
		db := testkit.Open(t, driver, dsn)
		store, err := inbox.NewStore(db, inbox.Config{})
		require.NoError(t, err)
		const events, rounds = 30, 3
		for i := range events {
			park(t, store, keyed(fmt.Sprintf("e-%d", i), fmt.Sprintf("key-%d", i)))
		}
		var attempts atomic.Int64
		var working sync.WaitGroup
		for range 6 {
			_, messages := subscribe(t, db, inbox.SubscriberConfig{PollInterval: time.Millisecond})
			working.Go(func() {
				for msg := range messages {
					attempts.Add(1)
					delay := 20 * time.Millisecond
					if mark, _ := inbox.ReplayedFromContext(msg.Context()); mark.Rounds == rounds-1 {
						delay = time.Hour
					}
					_, _ = store.ParkAgain(context.WithoutCancel(msg.Context()), inHand(msg), failure, delay)
					msg.Ack()
				}
			})
		}
		testkit.Eventually(t, func() bool {
			return testkit.Scan[int](t, db, "select count(*) from millrace.inbox where rounds = $1", rounds) == events
		}, patience, tick)
		require.EqualValues(t, events*rounds, attempts.Load())
		t.Cleanup(working.Wait) // the subscriptions end with the test
	})
}

func TestAStaleClaimChangesNothing(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, keyed("e-1", "a"))
	parkBehind(t, store, keyed("e-2", "a"))
	slow, messages := subscribe(t, db, inbox.SubscriberConfig{ClaimTime: 50 * time.Millisecond, Parallelism: 1, CloseTimeout: patience})
	stale := testkit.Receive(t, messages) // not answered before its claim has run out
	_, messages = subscribe(t, db, inbox.SubscriberConfig{PollInterval: time.Millisecond, ClaimTime: time.Hour})
	current := testkit.Receive(t, messages)
	require.Equal(t, stale.UUID, current.UUID)
	row := func() string {
		return testkit.Scan[string](t, db, "select i::text from millrace.inbox i where event_id = 'e-1'")
	}
	before := row()
	for doing, attempt := range map[string]func(e inbox.Event) (inbox.Outcome, error){
		"once": func(e inbox.Event) (inbox.Outcome, error) {
			return store.Once(t.Context(), e, inbox.Limits{}, unexpected)
		},
		"park": func(e inbox.Event) (inbox.Outcome, error) { return store.ParkAgain(t.Context(), e, failure, 0) },
		"give up": func(e inbox.Event) (inbox.Outcome, error) {
			return store.Bury(t.Context(), e, failure, func(context.Context, *sql.Tx, int) error { panic("given up") })
		},
	} {
		outcome, err := attempt(inHand(stale))
		require.NoError(t, err, doing)
		require.Equal(t, inbox.Duplicate, outcome, doing)
		require.Equal(t, before, row(), doing)
	}
	stale.Nack()
	require.NoError(t, slow.Close())
	require.Equal(t, before, row(), "the current claim goes on")
	states(t, store, map[string]string{"e-1": "parked", "e-2": "blocked"})
	handle(t, store, inHand(current))
	states(t, store, map[string]string{"e-1": "done", "e-2": "parked"})
}

func TestNoMoreEventsAreInHandThanAllowed(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	for i := range 10 {
		park(t, store, keyed(fmt.Sprintf("e-%d", i), fmt.Sprintf("key-%d", i)))
	}
	_, messages := subscribe(t, db, inbox.SubscriberConfig{PollInterval: time.Millisecond})
	held := make([]*message.Message, 4)
	for i := range held {
		held[i] = testkit.Receive(t, messages)
	}
	select {
	case <-messages:
		require.Fail(t, "a fifth event is emitted")
	case <-time.After(100 * time.Millisecond):
	}
	require.Equal(t, 4, testkit.Scan[int](t, db, "select count(*) from millrace.inbox where claim > 0"))
	for range 6 {
		held[0].Ack()
		held = append(held[1:], testkit.Receive(t, messages))
	}
}

func TestAClaimThatCannotEndKeepsNoOtherFromEnding(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, keyed("a-1", "a"))
	park(t, store, keyed("b-1", "b"))
	_, messages := subscribe(t, db, inbox.SubscriberConfig{PollInterval: 10 * time.Millisecond, ClaimTime: time.Hour, Parallelism: 2})
	stuck, other := testkit.Receive(t, messages), testkit.Receive(t, messages)
	testkit.Exec(t, db, `create sequence stuck_tries; create sequence other_tries;
		create function fail() returns trigger language plpgsql as $$ begin
			if new.event_id = '`+stuck.UUID+`' then perform nextval('stuck_tries'); raise lock_not_available; end if;
			if nextval('other_tries') = 1 then raise disk_full; end if; return new; end $$;
		create trigger fail before update on millrace.inbox for each row execute function fail()`)
	stuck.Nack()
	require.Eventually(t, func() bool { return testkit.Scan[bool](t, db, "select is_called from stuck_tries") }, patience, tick)
	other.Nack()
	require.Equal(t, other.UUID, testkit.Receive(t, messages).UUID)
}

// After a failover, the old primary may still answer, and only refuse to write. lib/pq's transactions can write there nevertheless.
func TestAnIdleSubscriberNoticesAFencedServer(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		_, dsn := testkit.MigratedDatabase(t)
		db := testkit.Open(t, driver, dsn)
		db.SetMaxOpenConns(1)
		store, err := inbox.NewStore(db, inbox.Config{})
		require.NoError(t, err)
		park(t, store, keyed("a-1", "a"))
		unreadable := make(chan error, 100)
		config := inbox.SubscriberConfig{PollInterval: 10 * time.Millisecond, SweepInterval: time.Hour, Parallelism: 2}
		config.OnUnreadable = func(err error) { unreadable <- err }
		subscriber, messages := subscribe(t, db, config)
		testkit.Receive(t, messages) // it stays unanswered, so only the poll can cause another claim
		testkit.Exec(t, db, "set default_transaction_read_only = on")
		require.True(t, outbox.IsReadOnly(testkit.Receive(t, unreadable)))
		require.NoError(t, subscriber.Close())
	})
}
