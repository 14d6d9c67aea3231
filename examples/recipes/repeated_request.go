package recipes

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
)

// OrderTables keeps the key of each request in the order that it has placed.
const OrderTables = `
	create table orders (
	  id          uuid primary key default gen_random_uuid(),
	  customer    text not null,
	  request_key text not null,
	  cents       bigint not null,
	  unique (customer, request_key)
	)`

type order struct {
	ID       string
	Customer string
	Cents    int64
}

var placed = handlers.Event[order]{
	Topic: "orders", Type: "order.placed",
	Aggregate: "order", AggregateID: func(o order) string { return o.ID },
}

var errKeyReused = errors.New("this Idempotency-Key belongs to another order")

// PlaceOrder serves POST /customers/{customer}/orders. A request that repeats an Idempotency-Key gets the first answer again.
// Put your authentication in front of it.
func PlaceOrder(db *sql.DB, events *outbox.ContextPublisher) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Cents int64 }
		key := r.Header.Get("Idempotency-Key")
		err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<10)).Decode(&body)
		if err != nil || body.Cents <= 0 || key == "" || len(key) > 255 {
			http.Error(w, `send an Idempotency-Key of up to 255 bytes, and a body such as {"Cents": 500}`, http.StatusBadRequest)
			return
		}
		id, err := place(r.Context(), db, events, key, order{Customer: r.PathValue("customer"), Cents: body.Cents})
		switch {
		case errors.Is(err, errKeyReused):
			http.Error(w, errKeyReused.Error(), http.StatusUnprocessableEntity)
		case err != nil:
			slog.ErrorContext(r.Context(), "Cannot place an order", "error", err)
			http.Error(w, "try again with the same Idempotency-Key", http.StatusServiceUnavailable)
		default:
			w.Header().Set("Location", "/orders/"+id)
			w.WriteHeader(http.StatusCreated)
		}
	}
}

func place(ctx context.Context, db *sql.DB, events *outbox.ContextPublisher, key string, o order) (id string, err error) {
	err = outbox.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
		err := tx.QueryRowContext(ctx, `insert into orders (customer, request_key, cents) values ($1, $2, $3)
			on conflict (customer, request_key) do nothing returning id`, o.Customer, key, o.Cents).Scan(&o.ID)
		if errors.Is(err, sql.ErrNoRows) { // a repeat: the first request has published the event
			o.ID, err = placedBefore(ctx, tx, key, o)
			return err
		}
		if err != nil {
			return err
		}
		return placed.Publish(ctx, events, o)
	})
	return o.ID, err
}

// placedBefore returns the id of the order that has this key, unless that order differs from o.
func placedBefore(ctx context.Context, tx *sql.Tx, key string, o order) (id string, err error) {
	// The row lock counts as a write, so this COMMIT waits until a synchronous standby has the first order.
	const find = "select id, cents from orders where customer = $1 and request_key = $2 for key share"
	var cents int64
	if err := tx.QueryRowContext(ctx, find, o.Customer, key).Scan(&id, &cents); err != nil {
		return "", fmt.Errorf("find the first order: %w", err)
	}
	if cents != o.Cents {
		return "", errKeyReused
	}
	return id, nil
}
