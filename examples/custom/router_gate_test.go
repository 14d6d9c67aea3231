//go:build gate

package custom_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/custom"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/millracetest"
)

// Middleware that measures or adds to the context goes on the router. Middleware that needs the transaction goes to Handle.
func TestMiddlewareOnTheRouterAndOnTheHandler(t *testing.T) {
	var seen []string
	note := func(what string) message.HandlerMiddleware {
		return func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				_, tx := event.TxFromContext(msg.Context())
				seen = append(seen, fmt.Sprint(what, ", transaction: ", tx))
				return h(msg)
			}
		}
	}
	failed := false
	handler := handlers.Raw(func(ctx context.Context, tx *sql.Tx, _ *message.Message) error {
		tenant, _ := custom.TenantFromContext(ctx)
		var session string
		if err := tx.QueryRowContext(ctx, "select current_setting('app.tenant')").Scan(&session); err != nil {
			return err
		}
		seen = append(seen, "context "+tenant+", session "+session)
		if !failed {
			failed = true
			return errors.New("not yet")
		}
		return nil
	})

	kit := millracetest.New(t, millracetest.Config{Setup: custom.AuditTable})
	kit.Router().Router().AddMiddleware(custom.NewDeliveries().Middleware, custom.Tenant, note("delivery"))
	kit.Handle("order-projection", "orders", handler, note("attempt"), custom.TenantSession, custom.Audit)
	kit.Deliver("orders", paid())

	require.Equal(t, []string{
		"delivery, transaction: false",
		"attempt, transaction: true", "context acme, session acme",
		"attempt, transaction: true", "context acme, session acme",
	}, seen)
	require.Equal(t, "order-projection e-1", scan[string](t, kit.DB(), "select string_agg(handler || ' ' || event_id, ', ') from audit"))
}
