//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestUnderConcurrencyNoEventIsStrandedOvertakesOrRepeats(t *testing.T) {
	store, db := newStore(t)
	db.SetMaxOpenConns(20)
	testkit.Exec(t, db, "create table effect (n bigint generated always as identity, key text, event_id text)")
	const keys, events = 6, 40
	effect := func(e inbox.Event) func(context.Context, *sql.Tx) error {
		return func(ctx context.Context, tx *sql.Tx) error {
			if rand.IntN(3) == 0 {
				return errEffect
			}
			_, err := tx.ExecContext(ctx, "insert into effect (key, event_id) values ($1, $2)", string(e.Delivery.Key), e.ID)
			return err
		}
	}
	var working sync.WaitGroup
	for range 2 {
		_, messages := subscribe(t, db, inbox.SubscriberConfig{PollInterval: 2 * time.Millisecond, ClaimTime: 200 * time.Millisecond})
		for range 4 {
			working.Go(func() {
				for msg := range messages {
					mark, _ := inbox.ReplayedFromContext(msg.Context())
					d, _ := event.DeliveryFromContext(msg.Context())
					e := inbox.Event{
						Consumer: mark.Consumer, ID: mark.EventID, Replayed: true, Claim: mark.Claim,
						Delivery: d, HasDelivery: true, Payload: msg.Payload, Headers: msg.Metadata,
					}
					_, err := store.Once(msg.Context(), e, inbox.Limits{}, effect(e))
					switch {
					case errors.Is(err, errEffect) && mark.Rounds == 2:
						_, err = store.Bury(msg.Context(), e, failure, nil)
					case errors.Is(err, errEffect):
						_, err = store.ParkAgain(msg.Context(), e, failure, time.Duration(rand.IntN(10))*time.Millisecond)
					}
					if err == nil {
						msg.Ack()
					} else {
						msg.Nack()
					}
				}
			})
		}
	}
	delivered := make(chan error, 2*keys)
	for i := range keys {
		for range 2 { // a stale owner of the partition delivers as well
			go func() { delivered <- deliverAll(t, store, fmt.Sprintf("key-%d", i), events, effect) }()
		}
	}
	for range 2 * keys {
		require.NoError(t, <-delivered)
	}
	testkit.Eventually(t, func() bool {
		return testkit.Scan[int](t, db, "select count(*) from millrace.inbox where state in ('parked', 'blocked')") == 0
	}, patience, 10*time.Millisecond, "an event is stranded")
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox_key"))
	require.Equal(t, keys*events, testkit.Scan[int](t, db, "select count(*) from millrace.inbox where state in ('done', 'dead')"))
	require.Equal(testkit.Promise(t), testkit.Scan[int](t, db, "select count(*) from millrace.inbox where state = 'done'"), testkit.Scan[int](t, db, "select count(*) from effect"))
	require.Zero(testkit.Promise(t), testkit.Scan[int](t, db, `select count(*) from (select event_id, lag(event_id) over (partition by key order by n) as before from effect) e
		where before >= event_id`), "an event overtook another of its key")
	require.Positive(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox where rounds > 0"))
	t.Cleanup(working.Wait) // the subscriptions end with the test
}
