package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

const (
	ordersTopic   = "example.orders"
	invoicesTopic = "example.invoices"
)

type order struct {
	Cents  int       `json:"cents"`
	PaidAt time.Time `json:"paid_at"`
}

// bill writes an invoice for a paid order. An unpaid order is retried and parked, and one without an amount becomes a dead letter.
func bill(_ context.Context, _ *sql.Tx, o order) ([]*message.Message, error) {
	if o.Cents <= 0 {
		return nil, event.Permanent(errors.New("the order has no amount"))
	}
	if time.Now().Before(o.PaidAt) {
		return nil, errors.New("the payment has not arrived")
	}
	return []*message.Message{event.New("invoice.written", fmt.Appendf(nil, `{"cents":%d}`, o.Cents))}, nil
}

// writeOrders writes orders until ctx ends. Their rate rises and falls, and some fail, so that the dashboards have something to show.
func writeOrders(ctx context.Context, db *sql.DB, publisher message.Publisher, logger watermill.LoggerAdapter) {
	for n := 0; ; n++ {
		perSecond := 20 + 10*math.Sin(float64(n)/500)
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Duration(float64(time.Second) / perSecond)):
		}
		o := order{Cents: 500 + n%1000}
		if n%50 == 0 {
			o.PaidAt = time.Now().Add(5 * time.Second)
		} else if n%1000 == 10 {
			o.Cents = 0
		}
		err := outbox.InTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
			payload, err := json.Marshal(o)
			if err != nil {
				return err
			}
			placed := event.New("order.placed", payload, event.Aggregate("example-order", watermill.NewUUID(), 1))
			return publisher.Publish(ordersTopic, event.InTx(ctx, placed, tx))
		})
		if err != nil && ctx.Err() == nil {
			logger.Error("An order was not written", err, nil)
		}
	}
}
