package middleware_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestDedupNamesItsTimeLimitAndRollsBackALateSuccess(t *testing.T) {
	t.Parallel()
	db, log := testkit.Migrated(t), watermill.NewCaptureLogger()
	outlast := func(consumer string, result error) error {
		dedup := middleware.Dedup{DB: db, Consumer: consumer, HandlerTimeout: 20 * time.Millisecond, Logger: log}
		_, err := dedup.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			<-msg.Context().Done()
			return nil, result
		})(event.New("placed", nil))
		return err
	}
	err := outlast("billing", context.DeadlineExceeded)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, err, "HandlerTimeout of 20ms")
	require.Empty(t, log.Captured()[watermill.ErrorLogLevel])

	err = outlast("mail", nil)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, err, "HandlerTimeout of 20ms")
	require.Zero(testkit.Promise(t), testkit.Scan[int](t, db, "select count(*) from millrace.inbox"))
}

func TestTheTimeLimitOfDedupBeginsWithTheHandlerInABatch(t *testing.T) {
	t.Parallel()
	const events, limit = 8, time.Minute
	var previous atomic.Pointer[time.Time] // when the previous handler ran
	previous.Store(new(time.Now()))
	dedup := middleware.Dedup{DB: testkit.Migrated(t), Consumer: "billing", HandlerTimeout: limit, Batch: events, BatchWait: time.Hour}
	handler := dedup.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		deadline, _ := msg.Context().Deadline()
		assert.GreaterOrEqual(t, deadline.Sub(*previous.Swap(new(time.Now()))), limit)
		return nil, nil
	})
	var calls errgroup.Group
	for n := range events {
		calls.Go(func() error {
			_, err := handler(event.New("placed", nil, event.PartitionKey(fmt.Sprint(n))))
			return err
		})
	}
	require.NoError(t, calls.Wait())
}
