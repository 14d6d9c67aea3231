package otel

import (
	"cmp"
	"context"
	"database/sql"
	"errors"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/outbox"
)

// InTx runs outbox.InTx in a span named "transaction". Events that you publish with the context of fn become its children.
//
// Deprecated: Call [outbox.JoinTx] inside [Tracer.Transaction]. [outbox.InTx] says how to keep its isolation level.
func (t *Tracer) InTx(ctx context.Context, db *sql.DB, fn func(ctx context.Context, tx *sql.Tx) error) error {
	return t.Transaction(ctx, func(ctx context.Context) error { return outbox.InTx(ctx, db, fn) })
}

// Transaction runs fn in a span named "transaction" and returns its error. Use it when fn begins and commits the transaction
// itself, as with outbox.JoinTx or an ORM. The span gets an error's class but not its text, which can quote row data.
func (t *Tracer) Transaction(ctx context.Context, fn func(ctx context.Context) error) error {
	if unsampled(ctx) {
		return fn(ctx)
	}
	ctx, span := t.tracer.Start(ctx, "transaction")
	result := event.StepResult{ErrorClass: inbox.ClassPanic}
	defer func() { ending(span, "")(result) }()
	err := fn(ctx)
	switch {
	case err == nil:
		result = event.StepResult{Outcome: "committed"}
	case errors.Is(err, outbox.ErrOutcomeUnknown):
		result.ErrorClass = "outcome_unknown"
	default:
		result.ErrorClass = cmp.Or(event.Class(err), "failed")
	}
	return err
}
