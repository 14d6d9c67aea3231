package delivery

// A skip that needs a transaction, for middleware or as part of a slice, is presumed: its row is inserted as a skip, and needs no UPDATE.

import (
	"context"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/internal/consumer/roster"
)

// presume returns the context for the transaction of the deliveries. The routes may be nil.
func (r *Routes) presume(ctx context.Context, deliveries ...*Delivery) context.Context {
	if r == nil {
		return ctx
	}
	var events []roster.Unrouted
	for _, d := range deliveries {
		if eventType, ok := r.skippedType(d); ok && r.hasSkipped(eventType) {
			events = append(events, roster.Unrouted{EventID: d.event.ID, Type: eventType})
		}
	}
	return r.process.Presume(ctx, r.consumer, events...)
}

// hasSkipped is false for a type that middleware always renames, whose presumption would only cost statements.
func (r *Routes) hasSkipped(eventType string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.skipped[eventType]
}

// unrecorded removes the events whose rows were inserted as the skips that they are.
func (r *Routes) unrecorded(ctx context.Context, events []roster.Unrouted) []roster.Unrouted {
	return slices.DeleteFunc(events, func(e roster.Unrouted) bool {
		p := roster.PresumedIn(ctx, r.consumer, e.EventID)
		return p.Inserted() && p.Type == e.Type
	})
}

// retract undoes a wrong presumption, and keeps the role that the middleware has set. It runs before a handler, which might commit.
// It runs again at the end, because middleware may have rolled back to a savepoint.
func (u *unrouted) retract(ctx context.Context) error {
	if u == nil || !u.presumed.Inserted() {
		return nil
	}
	var role string
	err := u.tx.QueryRowContext(ctx, readRoleSQL).Scan(&role)
	changed := u.role != "" && role != u.role
	if err == nil && changed {
		_, err = u.tx.ExecContext(ctx, setRoleSQL, u.role)
	}
	if err == nil {
		err = u.presumed.Retract(ctx, u.tx)
	}
	if err == nil && changed {
		_, err = u.tx.ExecContext(ctx, setRoleSQL, role)
	}
	if err != nil {
		return fmt.Errorf("retract a skip: %w", err) // the middleware may have aborted the transaction
	}
	return nil
}
