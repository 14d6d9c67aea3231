//go:build gate

package millracetest_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
)

func TestAConsumerAddedLateReadsFromTheBeginningWithItsOwnSettings(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: tables})
	var early, late atomic.Int32
	failing := func(attempts *atomic.Int32) handlers.Route {
		return orderPaid.On(func(context.Context, *sql.Tx, OrderPaid) error {
			attempts.Add(1)
			return errors.New("no such order")
		})
	}
	require.NoError(t, kit.Consume("early", handlers.ConsumerConfig{Park: &middleware.Park{}}, failing(&early)))
	kit.Deliver("orders", paid("4711"))
	require.NoError(t, kit.Consume("late", handlers.ConsumerConfig{
		Retry: &middleware.Retry{MaxRetries: 1, InitialInterval: time.Hour, MaxInterval: time.Hour},
		Park:  &middleware.Park{MaxRounds: 2, MinDelay: time.Hour, MaxDelay: time.Hour},
	}, failing(&late)))
	kit.Advance(2 * time.Hour)
	require.EqualValues(t, 4, early.Load())
	require.EqualValues(t, 6, late.Load())
	require.Len(t, kit.DeadLetters(), 2)
}

func TestABrokenHandlerFailsItsTestAlthoughItsEventIsOnlyParked(t *testing.T) {
	t.Parallel()
	broken := errors.New("no such order")
	handler := orderPaid.On(func(context.Context, *sql.Tx, OrderPaid) error { return broken })
	call := func(declared handlers.Event[OrderPaid]) handlers.Route {
		return handlers.Call(declared, "charge", func(context.Context, string, OrderPaid) (int, error) { return 0, broken }, nil)
	}
	said := func(park *middleware.Park, routes ...handlers.Route) string {
		return failure(millracetest.Config{}, func(kit *millracetest.Kit) {
			require.NoError(t, kit.Consume("billing", handlers.ConsumerConfig{Park: park}, routes...))
			kit.Deliver("orders", paid("4711"))
		})
	}
	const fails = "retries it for a day.*no such order"
	require.Regexp(t, fails, said(nil, handler))
	require.Regexp(t, fails, said(&middleware.Park{MinDelay: time.Minute}, handler))
	require.Regexp(t, fails, said(nil, handler, call(handlers.Event[OrderPaid]{Topic: "orders", Type: "order.refunded"})))
	require.Empty(t, said(&middleware.Park{MaxRounds: 100}, handler))
	require.Empty(t, said(nil, call(orderPaid)))
}
