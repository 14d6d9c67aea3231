package millracetest_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
)

// judged is a test that collects its failures.
type judged struct {
	*testing.T
	said string
}

func (j *judged) Errorf(format string, args ...any) { j.said += fmt.Sprintf(format, args...) }

// verdictOn returns what the kit says about a test when that ends.
func verdictOn(t *testing.T, test func(*testing.T, *millracetest.Kit)) string {
	t.Helper()
	var j judged
	t.Run("judged", func(t *testing.T) {
		j.T = t
		test(t, millracetest.New(&j, millracetest.Config{}))
	})
	return j.said
}

func TestATestFailsIfItsHandlerReturnsMessagesWithoutReturnThrough(t *testing.T) {
	t.Parallel()
	for _, named := range []bool{false, true} {
		said := verdictOn(t, func(t *testing.T, kit *millracetest.Kit) {
			billing, err := kit.Subscriber("billing")
			require.NoError(t, err)
			router := message.NewDefaultRouter(nil)
			router.AddMiddleware(kit.Middleware)
			if named {
				router.AddMiddleware(middleware.ReturnThrough(kit.Publisher()))
			}
			router.AddHandler("bill", "orders", billing, "invoices", kit.Publisher(), message.PassthroughHandler)
			testkit.Run(t, router)
			kit.Deliver("orders", paid("1"))
			require.Equal(t, named, len(kit.Events("invoices")) == 1)
		})
		if named {
			require.Empty(t, said)
		} else {
			require.Contains(t, said, "middleware.ReturnThrough(publisher)")
		}
	}
}

func TestATestFailsIfItsHandlerPublishesWithoutAContext(t *testing.T) {
	t.Parallel()
	require.Contains(t, verdictOn(t, func(t *testing.T, kit *millracetest.Kit) {
		runOwnRouter(t, kit, func(*message.Message) error {
			_ = kit.Publisher().Publish("invoices", message.NewMessage("", nil))
			return nil
		}, kit.Middleware)
		kit.Deliver("orders", paid("1"))
		require.Empty(t, kit.Events("invoices"))
	}), "NewMessageWithContext")
}

func TestASliceThatPublishesWithoutAContextIsNotHalved(t *testing.T) {
	t.Parallel()
	require.Contains(t, verdictOn(t, func(t *testing.T, kit *millracetest.Kit) {
		counted := handlers.Event[int]{Topic: "numbers", Type: "counted"}
		var seen atomic.Int64
		require.NoError(t, kit.Consume("sum", handlers.ConsumerConfig{}, counted.OnSlice(func(_ context.Context, _ *sql.Tx, items []handlers.Item[int]) error {
			seen.Add(int64(len(items)))
			_ = kit.Publisher().Publish("sums", message.NewMessage("", nil))
			return nil
		})))
		millracetest.Deliver(kit, counted, 1, 2, 3, 4)
		require.Empty(testkit.Promise(t), kit.Events("sums"))
		require.EqualValues(t, 8, seen.Load(), "each event runs in the slice, and once alone")
	}), "NewMessageWithContext")
}
