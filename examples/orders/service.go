package orders

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Errors for a refused operation. A refused operation is rolled back together with its event.
var (
	ErrOutOfStock   = errors.New("out of stock")
	ErrCardDeclined = errors.New("card declined")
	ErrWrongState   = errors.New("the order's state does not allow it")
	ErrNoOrder      = errors.New("no such order")
	ErrApplied      = errors.New("the operation was applied before")
)

// Refused reports whether err is a business refusal and not a technical failure.
func Refused(err error) bool {
	for _, refusal := range []error{ErrOutOfStock, ErrCardDeclined, ErrWrongState, ErrNoOrder, ErrApplied, outbox.ErrVersionConflict} {
		if errors.Is(err, refusal) {
			return true
		}
	}
	return false
}

// Service applies operations. It is safe for concurrent use.
type Service struct {
	db        *sql.DB
	publisher *outbox.ContextPublisher
	tables    outbox.Tables
	topic     string
}

// NewService returns a service that publishes its events to topic. tables must have the same schema as publisher.
func NewService(db *sql.DB, publisher *outbox.ContextPublisher, tables outbox.Tables, topic string) *Service {
	return &Service{db: db, publisher: publisher, tables: tables, topic: topic}
}

// Apply runs the operation and writes its event in one transaction. Use Refused to classify its error. If the answer to COMMIT is
// lost, Apply looks the event up to learn the outcome.
func (s *Service) Apply(ctx context.Context, o Operation) (Changed, error) {
	var changed Changed
	err := outbox.TxConfig{Isolation: sql.LevelReadCommitted}.JoinTx(ctx, s.db, func(ctx context.Context, tx *sql.Tx) (err error) {
		if o.Kind == Create {
			changed, err = s.create(ctx, tx, o)
		} else {
			changed, err = s.advance(ctx, tx, o)
		}
		return err
	})
	if errors.Is(err, outbox.ErrOutcomeUnknown) && !errors.Is(err, outbox.ErrTxEnded) {
		asking, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second) // the end of ctx may be the cause
		defer cancel()
		outcome, lookupErr := s.tables.Lookup(asking, s.db, o.ID)
		if lookupErr == nil && outcome.Committed {
			err = nil
		}
	}
	if errors.Is(err, outbox.ErrConflict) {
		err = errors.Join(ErrApplied, err)
	}
	if err != nil {
		return Changed{}, fmt.Errorf("orders: %s %s: %w", o.Kind, o.OrderID, err)
	}
	return changed, nil
}

func (s *Service) create(ctx context.Context, tx *sql.Tx, o Operation) (Changed, error) {
	changed := Changed{
		OperationID: o.ID, OrderID: o.OrderID, Version: 1, State: Created,
		Customer: o.Customer, AmountCents: o.AmountCents, Currency: o.Currency, DueCents: o.AmountCents,
	}
	if err := s.publish(ctx, tx, changed); err != nil {
		return Changed{}, err
	}
	inserted, err := tx.ExecContext(ctx, `
		insert into millrace_demo.orders (id, version, state, customer, sku, quantity, amount_cents, currency)
		values ($1, 1, $2, $3, $4, $5, $6, $7) on conflict do nothing`,
		o.OrderID, Created, o.Customer, o.SKU, o.Quantity, o.AmountCents, o.Currency)
	if err != nil {
		return Changed{}, err
	}
	if n, err := inserted.RowsAffected(); err != nil || n == 0 {
		return Changed{}, errors.Join(ErrWrongState, err)
	}
	reserved, err := tx.ExecContext(ctx,
		"update millrace_demo.stock set available = available - $2 where sku = $1 and available >= $2", o.SKU, o.Quantity)
	if err != nil {
		return Changed{}, err
	}
	if n, err := reserved.RowsAffected(); err != nil || n == 0 {
		return Changed{}, errors.Join(ErrOutOfStock, err)
	}
	return changed, nil
}

// rules holds the allowed state changes for each kind of operation.
var rules = map[Kind]struct {
	from []string
	to   string
}{
	Pay:    {from: []string{Created}, to: Paid},
	Ship:   {from: []string{Paid}, to: Shipped},
	Cancel: {from: []string{Created, Paid}, to: Cancelled},
}

func (s *Service) advance(ctx context.Context, tx *sql.Tx, o Operation) (Changed, error) {
	var state string
	changed := Changed{OperationID: o.ID, OrderID: o.OrderID, State: rules[o.Kind].to}
	err := tx.QueryRowContext(ctx,
		"select state, version, customer, amount_cents, currency from millrace_demo.orders where id = $1", o.OrderID).
		Scan(&state, &changed.Version, &changed.Customer, &changed.AmountCents, &changed.Currency)
	if errors.Is(err, sql.ErrNoRows) {
		return Changed{}, ErrNoOrder
	}
	if err != nil {
		return Changed{}, err
	}
	seen := changed.Version
	if o.ExpectedVersion != 0 {
		seen = o.ExpectedVersion
	}
	changed.Version = seen + 1
	if state == Created && o.Kind != Ship {
		changed.DueCents = -changed.AmountCents // paid, or given up
	}
	// Update the row first. Its lock keeps the events of one order in version order.
	err = outbox.UpdateVersioned(ctx, tx,
		"update millrace_demo.orders set state = $3, version = version + 1 where id = $1 and version = $2",
		o.OrderID, seen, changed.State)
	if err != nil {
		return Changed{}, err
	}
	if err := s.publish(ctx, tx, changed); err != nil {
		return Changed{}, err
	}
	if !slices.Contains(rules[o.Kind].from, state) {
		return Changed{}, fmt.Errorf("%w: %s", ErrWrongState, state)
	}
	if o.CardDeclined {
		return Changed{}, ErrCardDeclined
	}
	return changed, nil
}

func (s *Service) publish(ctx context.Context, tx *sql.Tx, changed Changed) error {
	msg, err := changed.Message()
	if err != nil {
		return err
	}
	return s.publisher.Publish(s.topic, event.InTx(ctx, msg, tx))
}

// Schema is the PostgreSQL schema of the service's own tables.
const Schema = "millrace_demo"

//go:embed sql/tables.sql
var tables string

// CreateTables makes the service's tables, which must not be there yet.
func CreateTables(ctx context.Context, db *sql.DB) error {
	if _, err := db.ExecContext(ctx, tables); err != nil {
		return fmt.Errorf("orders: create tables: %w", err)
	}
	return nil
}

// DropTables removes the service's tables and their data. Missing tables are not an error.
func DropTables(ctx context.Context, db *sql.DB) error {
	if _, err := db.ExecContext(ctx, "drop schema if exists "+Schema+" cascade"); err != nil {
		return fmt.Errorf("orders: drop tables: %w", err)
	}
	return nil
}

// AcceptCurrency makes the projection understand a currency.
func AcceptCurrency(ctx context.Context, db *sql.DB, code string) error {
	if _, err := db.ExecContext(ctx, "insert into millrace_demo.currency values ($1) on conflict do nothing", code); err != nil {
		return fmt.Errorf("orders: accept currency: %w", err)
	}
	return nil
}
