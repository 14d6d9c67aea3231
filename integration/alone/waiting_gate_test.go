//go:build gate

package alone_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestParkedEventsBorrowIdleWorkersAndLeaveSomeToNewEvents(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]pipeline.Config{"postgres": onPostgres, "kafka": {Brokers: testkit.Kafka(t)}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := newDatabase(t)
			deposits := deposited
			deposits.Topic, config.ReplayInterval = testkit.Topic(t, 2), 10*time.Millisecond
			p, err := pipeline.New(testkit.Open(t, "pgx", dsn), config, nil)
			require.NoError(t, err)
			var tried sync.Map
			entered, proceed := make(chan int, 100), make(chan struct{})
			call := func(_ context.Context, _ string, d deposit) (bool, error) {
				if _, again := tried.LoadOrStore(d, true); !again && d.Account < 30 {
					return false, event.RetryAfter(errors.New("not yet"), time.Hour)
				}
				entered <- d.Account
				<-proceed
				return true, nil
			}
			then := func(ctx context.Context, tx *sql.Tx, d deposit, _ bool) error { return book("bank")(ctx, tx, d) }
			require.NoError(t, p.Consume(testkit.Group(t), handlers.ConsumerConfig{NoCircuitBreaker: true}, handlers.Call(deposits, "ask", call, then)))
			testkit.Run(t, p)
			release := sync.OnceFunc(func() { close(proceed) })
			defer release()
			publish := func(from, to int) {
				require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) (err error) {
					for account := from; account < to && err == nil; account++ {
						err = deposits.Publish(ctx, p.Outbox(), deposit{account, 1})
					}
					return err
				}))
			}

			publish(0, 30)
			await(t, db, "count(*) = 30 from millrace.inbox where state = 'parked'")
			testkit.Exec(t, db, "update millrace.inbox set due_at = millrace.clock()")
			for range 16 {
				require.Less(t, testkit.Receive(t, entered), 30)
			}
			publish(30, 40)
			for range 4 {
				require.GreaterOrEqual(t, testkit.Receive(t, entered), 30)
			}
			testkit.Never(t, func() bool { return len(entered) > 0 }, 200*time.Millisecond, 10*time.Millisecond, "more than 20 calls run")
			release()
			await(t, db, "count(*) = 40 from entry")
		})
	}
}
