package main

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

type order struct {
	ID     string    `json:"id"`
	Cents  int       `json:"cents"`
	PaidAt time.Time `json:"paid_at"`
}

type invoice struct {
	Cents int `json:"cents"`
}

var (
	placed = handlers.Event[order]{
		Topic: "example.orders", Type: "order.placed", Aggregate: "example-order", AggregateID: func(o order) string { return o.ID },
	}
	invoiced = handlers.Event[invoice]{Topic: "example.invoices", Type: "invoice.written"}
)

type billing struct{ outbox *outbox.ContextPublisher }

// bill writes an invoice for a paid order. An unpaid order is retried and parked, and one without an amount becomes a dead letter.
func (b billing) bill(ctx context.Context, _ *sql.Tx, o order) error {
	if o.Cents <= 0 {
		return event.Permanent(errors.New("the order has no amount"))
	}
	if time.Now().Before(o.PaidAt) {
		return errors.New("the payment has not arrived")
	}
	return invoiced.Publish(ctx, b.outbox, invoice{Cents: o.Cents})
}

// writeOrders writes orders until ctx ends. Their rate rises and falls, and some fail, so that the dashboards have something to show.
func writeOrders(ctx context.Context, p *pipeline.Pipeline, logger watermill.LoggerAdapter) {
	for n := 0; ; n++ {
		perSecond := 20 + 10*math.Sin(float64(n)/500)
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Duration(float64(time.Second) / perSecond)):
		}
		o := order{ID: watermill.NewUUID(), Cents: 500 + n%1000}
		if n%50 == 0 {
			o.PaidAt = time.Now().Add(5 * time.Second)
		} else if n%1000 == 10 {
			o.Cents = 0
		}
		err := p.JoinTx(ctx, func(ctx context.Context, _ *sql.Tx) error { return placed.Publish(ctx, p.Outbox(), o) })
		if err != nil && ctx.Err() == nil {
			logger.Error("An order was not written", err, nil)
		}
	}
}
