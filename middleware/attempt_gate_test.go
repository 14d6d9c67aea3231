//go:build gate

package middleware_test

import (
	"context"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestRunningOutOfTimeIsAFailureOfTheEvent(t *testing.T) {
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			db := testkit.Open(t, driver, r.dsn)
			chain := []message.HandlerMiddleware{
				middleware.DeadLetter{DB: db}.Middleware,
				middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}.Middleware,
				middleware.Timeout(300 * time.Millisecond),
				middleware.Dedup{DB: db}.Middleware,
			}
			r.router(chain, map[string]message.NoPublishHandlerFunc{"projection": func(msg *message.Message) error {
				tx, _ := event.TxFromContext(msg.Context())
				_, err := tx.ExecContext(msg.Context(), "select pg_sleep(60)")
				return err
			}})
			r.deliver(event.New("order.paid", nil))
			dead := r.dead()
			require.Len(t, dead, 1)
			require.Equal(t, inbox.ClassTimeout, dead[0].ErrorClass)
			require.Equal(t, 2, dead[0].Attempts)
		})
	}
}

func TestDedupBoundsTheHandlerByItself(t *testing.T) {
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			handle := middleware.Dedup{DB: testkit.Open(t, driver, r.dsn), Consumer: "projection", HandlerTimeout: 100 * time.Millisecond}.Middleware(
				func(msg *message.Message) ([]*message.Message, error) {
					tx, _ := event.TxFromContext(msg.Context())
					_, err := tx.ExecContext(msg.Context(), "select pg_sleep(60)")
					return nil, err
				})
			_, err := handle(event.New("order.paid", nil))
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.False(t, inbox.IsInfrastructure(err))
		})
	}
}
