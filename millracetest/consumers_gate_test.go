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
