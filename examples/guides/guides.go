// Package guides holds the code that the pages in docs/guides quote, so that the compiler checks it.
package guides

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/custom"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// OrderPaid is the payload of the event "order.paid".
type OrderPaid struct {
	Order   string
	Cents   int64
	Version int64
}

// Remind schedules an event for tomorrow.
func Remind(ctx context.Context, tx *sql.Tx, publisher *outbox.ContextPublisher, payload []byte) error {
	msg := event.New("reminder.due", payload, event.DeliverAt(time.Now().Add(24*time.Hour)))
	return publisher.Publish("reminders", event.InTx(ctx, msg, tx))
}

// Deduplicate gives the handlers of an existing router an inbox.
func Deduplicate(router *message.Router, db *sql.DB) {
	router.AddMiddleware(middleware.Dedup{DB: db}.Middleware)
}

// Book queues a row that is inserted together with the other rows of its batch.
func Book(ctx context.Context, _ *sql.Tx, e OrderPaid) error {
	return event.QueueInsert(ctx, "insert into entry (order_id, cents) values ($1, $2)", e.Order, e.Cents)
}

// TooManyRequests is the error of a handler that was told to come back in 30 seconds.
func TooManyRequests() error {
	return event.RetryAfter(errors.New("HTTP 429"), 30*time.Second)
}

// Refresh keeps a cache of orders current in every replica.
func Refresh(p *pipeline.Pipeline, cache *sync.Map) error {
	return p.Listen(paid.Listen(func(_ context.Context, e Payment) error {
		cache.Delete(e.Order)
		return nil
	}))
}

// ListPaid writes a slice of events with one statement.
func ListPaid() handlers.Route {
	return paid.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[Payment]) error {
		orders := make(pq.StringArray, len(items))
		for i, item := range items {
			orders[i] = item.Value.Order
		}
		_, err := tx.ExecContext(ctx, "insert into paid_order select unnest($1::text[])", orders)
		return err
	})
}

// InALoop runs an ordinary handler for each event of a slice, so that the events of one key share a commit.
func InALoop(handle func(context.Context, *sql.Tx, Payment) error) handlers.Route {
	return paid.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[Payment]) error {
		for _, item := range items {
			if err := handle(ctx, tx, item.Value); err != nil {
				return item.Fail(err)
			}
		}
		return nil
	})
}

// Wrap adds middleware before and after the pipeline's own chain.
func Wrap(p *pipeline.Pipeline, route handlers.Route) error {
	p.Router().AddMiddleware(custom.Tenant)                                  // before
	after := []message.HandlerMiddleware{custom.TenantSession, custom.Audit} // outermost first
	return p.Consume("revenue", handlers.ConsumerConfig{Middleware: after}, route)
}
