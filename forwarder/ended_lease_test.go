package forwarder_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// waiting returns a middleware that holds the first event until its context ends, and then calls the publisher all the same.
func waiting() (_ []message.HandlerMiddleware, held <-chan context.Context, result <-chan error) {
	contexts, results := make(chan context.Context, 1), make(chan error, 1)
	var first sync.Once
	return []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) (_ []*message.Message, err error) {
			err = event.ErrNotAttempted
			first.Do(func() {
				contexts <- msg.Context()
				<-msg.Context().Done()
				_, err = h(msg)
				results <- err
			})
			return nil, err
		}
	}}, contexts, results
}

func TestAMiddlewareThatOutlastsTheLeaseSendsNothing(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	publish(t, db, "orders", orderEvent(1, 1))
	middlewares, held, result := waiting()
	wire, config := &recorder{}, quick()
	config.Lease = 2 * time.Second
	runLogged(t, db, wire, forwarder.Config{Outbox: config, Middlewares: middlewares}, nil)
	testkit.Receive(t, held)
	testkit.Exec(t, db, "update millrace.outbox_relay set lease_until = now() - interval '1 s'")

	require.ErrorIs(t, testkit.Receive(t, result), event.ErrNotAttempted)
	require.Zero(testkit.Promise(t), wire.count())
}

func TestAShutdownEndsItsSendsBeforeItFreesTheShards(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	publish(t, db, "orders", orderEvent(1, 1))
	middlewares, held, _ := waiting()
	config := quick()
	config.Lease, config.CloseTimeout = time.Minute, instant
	f := runLogged(t, db, &recorder{}, forwarder.Config{Outbox: config, Middlewares: middlewares}, nil)
	sending := testkit.Receive(t, held)
	tx := testkit.Begin(t, db)
	testkit.Exec(t, tx, "select from millrace.outbox_relay for key share") // delays the relay's last statement

	closed := make(chan error, 1)
	go func() { closed <- f.Close() }()
	eventually(t, func() bool {
		return len(closed) > 0 || testkit.Scan[bool](t, db, `select exists (select from pg_stat_activity
			where datname = current_database() and wait_event_type = 'Lock')`)
	}, "the relay does not leave")
	require.Error(testkit.Promise(t), sending.Err())
	require.NoError(t, tx.Rollback())
	require.NoError(t, testkit.Receive(t, closed))
}
