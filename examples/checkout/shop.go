package main

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
)

type order struct {
	ID   string
	Item string
}

func declare(name string) handlers.Event[order] {
	return handlers.Event[order]{Topic: "checkout", Type: name, Aggregate: "order", AggregateID: func(o order) string { return o.ID }}
}

var (
	placed    = declare("order.placed")
	paid      = declare("order.paid")
	timedOut  = declare("order.timed_out")
	released  = declare("order.released")
	refundDue = declare("order.refund_due")
)

var (
	errKeyUsed = errors.New("this Idempotency-Key has ordered another item")
	errSoldOut = errors.New("the item is sold out")
)

type shop struct {
	db       *sql.DB
	outbox   *outbox.ContextPublisher
	patience time.Duration // how long an order waits for its payment
}

// place reserves the item. A repeated request finds its order and changes nothing. If the first is still at work, the insert waits.
func (s shop) place(ctx context.Context, o order) error {
	return outbox.JoinTx(ctx, s.db, func(ctx context.Context, tx *sql.Tx) error {
		first, err := changed(tx.ExecContext(ctx, "insert into orders (id, item) values ($1, $2) on conflict do nothing", o.ID, o.Item))
		if err != nil {
			return err
		}
		if !first {
			return checkRepeat(ctx, tx, o)
		}
		if err := reserve(ctx, tx, o.Item); err != nil {
			return err
		}
		if err := placed.Publish(ctx, s.outbox, o); err != nil {
			return err
		}
		return timedOut.Schedule(ctx, s.outbox, o.ID, time.Now().Add(s.patience), o)
	})
}

func checkRepeat(ctx context.Context, tx *sql.Tx, o order) error {
	var item string
	if err := tx.QueryRowContext(ctx, "select item from orders where id = $1", o.ID).Scan(&item); err != nil {
		return err
	}
	if item != o.Item {
		return errKeyUsed
	}
	return nil
}

func reserve(ctx context.Context, tx *sql.Tx, item string) error {
	reserved, err := changed(tx.ExecContext(ctx, "update stock set available = available - 1 where item = $1 and available > 0", item))
	if err == nil && !reserved {
		return errSoldOut
	}
	return err
}

// pay books a payment, and reports whether the order stands. A repeated request gets the same answer and changes nothing.
func (s shop) pay(ctx context.Context, id string) (accepted bool, err error) {
	err = outbox.JoinTx(ctx, s.db, func(ctx context.Context, tx *sql.Tx) error {
		o, seen := order{ID: id}, false
		err := tx.QueryRowContext(ctx, "select item, payment_seen, state = 'paid' from orders where id = $1 for update", id).Scan(&o.Item, &seen, &accepted)
		if err != nil || seen {
			return err
		}
		if accepted, err = s.settle(ctx, o); err != nil {
			return err
		}
		_, err = tx.ExecContext(ctx, "update orders set payment_seen = true, state = case when $2 then 'paid' else state end where id = $1", id, accepted)
		return err
	})
	return accepted, err
}

// settle lets the timer decide the race between payment and timeout.
func (s shop) settle(ctx context.Context, o order) (bool, error) {
	inTime, err := timedOut.Cancel(ctx, s.outbox, o.ID)
	if err != nil {
		return false, err
	}
	if !inTime {
		return false, refundDue.Publish(ctx, s.outbox, o)
	}
	return true, paid.Publish(ctx, s.outbox, o)
}

func (s shop) consume(r handlers.Registrar) error {
	return r.Consume("checkout", handlers.ConsumerConfig{}, timedOut.On(s.release))
}

// release compensates the reservation. It checks no state, because the timer of a paid order never fires.
func (s shop) release(ctx context.Context, tx *sql.Tx, o order) error {
	if _, err := tx.ExecContext(ctx, "update orders set state = 'expired' where id = $1", o.ID); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "update stock set available = available + 1 where item = $1", o.Item); err != nil {
		return err
	}
	return released.Publish(ctx, s.outbox, o)
}

func changed(result sql.Result, err error) (bool, error) {
	if err != nil {
		return false, err
	}
	rows, err := result.RowsAffected()
	return rows > 0, err
}
