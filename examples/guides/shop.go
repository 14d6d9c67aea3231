package guides

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/jackc/pgx/v5"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// Payment is the payload of the shop's events.
type Payment struct {
	Order string
	Cents int64
}

var paid = handlers.Event[Payment]{
	Topic: "orders", Type: "order.paid",
	Aggregate: "order", AggregateID: func(p Payment) string { return p.Order },
}

var invoiced = handlers.Event[Payment]{Topic: "invoices", Type: "invoice.written"}

var refunded = handlers.Event[Payment]{
	Topic: "orders", Type: "order.refunded",
	Aggregate: "order", AggregateID: func(p Payment) string { return p.Order },
	Version: 2, Upcasters: map[int]func([]byte) ([]byte, error){1: centsFromEuros},
}

func centsFromEuros(payload []byte) ([]byte, error) {
	var old struct {
		Order string
		Euros int64
	}
	if err := json.Unmarshal(payload, &old); err != nil {
		return nil, err
	}
	return json.Marshal(Payment{Order: old.Order, Cents: 100 * old.Euros})
}

// Pay changes an order and writes its event in one transaction.
func Pay(ctx context.Context, db *sql.DB, events *outbox.ContextPublisher, payment Payment) error {
	return outbox.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, "update orders set paid = true where id = $1", payment.Order); err != nil {
			return err
		}
		return paid.Publish(ctx, events, payment)
	})
}

// PayWithPgx is Pay for pgx.
func PayWithPgx(ctx context.Context, p *pipeline.Pipeline, payment Payment) error {
	return pgxtx.Join(ctx, p.Pool(), func(ctx context.Context, tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "update orders set paid = true where id = $1", payment.Order); err != nil {
			return err
		}
		return paid.Publish(ctx, p.Outbox(), payment)
	})
}

// Register adds a consumer that invoices each payment once.
func Register(r handlers.Registrar) error {
	bill := func(ctx context.Context, tx *sql.Tx, p Payment) error {
		if _, err := tx.ExecContext(ctx, "insert into invoice values ($1, $2)", p.Order, p.Cents); err != nil {
			return err
		}
		return invoiced.Publish(ctx, r.Outbox(), p)
	}
	return r.Consume("billing", handlers.ConsumerConfig{}, paid.On(bill))
}

// RegisterRefunds adds a consumer that gets each refund in its current format.
func RegisterRefunds(r handlers.Registrar) error {
	credit := func(ctx context.Context, tx *sql.Tx, p Payment) error {
		_, err := tx.ExecContext(ctx, "insert into invoice values ($1, $2)", p.Order, -p.Cents)
		return err
	}
	return r.Consume("refunds", handlers.ConsumerConfig{}, refunded.On(credit))
}

// RegisterWithPgx adds a consumer whose handler takes a pgx transaction.
func RegisterWithPgx(r handlers.Registrar) error {
	count := pgxtx.Handler(func(ctx context.Context, tx pgx.Tx, p Payment) error {
		_, err := tx.Exec(ctx, "update revenue set cents = cents + $1", p.Cents)
		return err
	})
	return r.Consume("revenue", handlers.ConsumerConfig{}, paid.On(count))
}

// ProjectPayment updates a read model, unless the model has a newer version.
func ProjectPayment(ctx context.Context, tx *sql.Tx, update func(context.Context, *sql.Tx) error) (bool, error) {
	e, err := handlers.EventFromContext(ctx)
	if err != nil {
		return false, err
	}
	view := handlers.Projection{Table: "order_view", Key: []string{"order_id"}, Version: "version"}
	return view.Apply(ctx, tx, []any{e.AggregateID}, e.AggregateVersion, update)
}

// Live is a liveness probe that fails only while a restart would help.
func Live(p *pipeline.Pipeline) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if errors.Is(p.Health(r.Context()), pipeline.ErrHandlerHangs) {
			http.Error(w, "a handler hangs", http.StatusServiceUnavailable)
		}
	}
}
