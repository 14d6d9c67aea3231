package guides

import (
	"context"
	"database/sql"
	"encoding/json"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
)

// Checkout changes an order and publishes a plain Watermill message in one transaction.
func Checkout(ctx context.Context, db *sql.DB, publisher message.Publisher, order string, payload []byte) error {
	return outbox.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, "update orders set paid = true where id = $1", order); err != nil {
			return err
		}
		msg := message.NewMessageWithContext(ctx, watermill.NewUUID(), payload)
		msg.Metadata.Set("partition_key", order)
		return outbox.WithTx(publisher, tx).Publish("orders", msg)
	})
}

// Millrace is what the handlers of a router need.
type Millrace interface { // your pipeline, or the test kit
	Middleware(message.HandlerFunc) message.HandlerFunc
	Subscriber(name string) (message.Subscriber, error)
	SubscriberWith(name string, config handlers.ConsumerConfig) (message.Subscriber, error)
	Publisher() message.Publisher
	DB() *sql.DB
}

// AddBilling adds a Watermill handler that invoices each payment once.
func AddBilling(router *message.Router, p Millrace) error {
	router.AddMiddleware(p.Middleware) // once for the whole router
	billing, err := p.Subscriber("billing")
	if err != nil {
		return err
	}
	router.AddConsumerHandler("bill", "orders", billing, func(msg *message.Message) error {
		var payment Payment
		if err := json.Unmarshal(msg.Payload, &payment); err != nil {
			return event.Permanent(err) // no retry can help
		}
		ctx := msg.Context()
		tx, ok := event.TxFromContext(ctx)
		if !ok {
			return event.ErrNoTx
		}
		if _, err := tx.ExecContext(ctx, "insert into invoice values ($1, $2)", payment.Order, payment.Cents); err != nil {
			return err
		}
		invoiced := message.NewMessageWithContext(ctx, watermill.NewUUID(), msg.Payload)
		invoiced.Metadata.Set("partition_key", payment.Order)
		return p.Publisher().Publish("invoices", invoiced)
	})
	return nil
}

// AddShipping adds a Watermill handler that has its own retries and time limit.
func AddShipping(router *message.Router, p Millrace, ship message.NoPublishHandlerFunc) error {
	shipping, err := p.SubscriberWith("shipping", handlers.ConsumerConfig{
		Retry:          &middleware.Retry{MaxRetries: 1}, // Millrace's package, not Watermill's
		Park:           &middleware.Park{For: time.Hour},
		HandlerTimeout: 2 * time.Minute,
	})
	if err != nil {
		return err
	}
	router.AddConsumerHandler("ship", "invoices", shipping, ship)
	return nil
}

// AddMails adds a Watermill handler that calls another system, with a rate limit. Call it before you add p.Middleware.
func AddMails(router *message.Router, p Millrace, mail func(ctx context.Context, key string, body []byte) error) error {
	mails, err := p.Subscriber("mails")
	if err != nil {
		return err
	}
	handler := router.AddConsumerHandler("mail", "invoices", mails, func(msg *message.Message) error {
		_, err := handlers.External{DB: p.DB()}.Do(msg.Context(), "invoice", func(ctx context.Context, key string) ([]byte, error) {
			return nil, mail(ctx, key, msg.Payload) // send key as the header Idempotency-Key
		})
		return err
	})
	handler.AddMiddleware(wmiddleware.NewThrottle(5, time.Second).Middleware) // Watermill's
	return nil
}

// AtLeastOnce returns the replacements for a broker's publisher and subscriber.
func AtLeastOnce(p Millrace) (message.Publisher, message.Subscriber, error) {
	publisher := p.Publisher()
	subscriber, err := p.SubscriberWith("billing", handlers.ConsumerConfig{NoTransaction: true})
	return publisher, subscriber, err
}

// AtLeastOnceWithPark returns a subscriber that parks failing events, so that the router needs no PoisonQueue.
func AtLeastOnceWithPark(router *message.Router, p Millrace) (message.Subscriber, error) {
	router.AddMiddleware(p.Middleware) // instead of PoisonQueue and Retry
	park := &middleware.Park{For: 24 * time.Hour}
	subscriber, err := p.SubscriberWith("billing", handlers.ConsumerConfig{NoTransaction: true, Park: park})
	return subscriber, err
}
