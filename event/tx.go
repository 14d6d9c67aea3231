package event

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/base/txcontext"
)

// ContextWithTx returns a context that carries tx. The outbox writes events with this context in tx.
func ContextWithTx(ctx context.Context, tx *sql.Tx) context.Context {
	return txcontext.With(ctx, txcontext.Tx{SQL: tx})
}

// TxFromContext returns the transaction put there by ContextWithTx, InTx, outbox.JoinTx or middleware.Dedup.
func TxFromContext(ctx context.Context) (*sql.Tx, bool) {
	tx := txcontext.From(ctx).SQL
	return tx, tx != nil
}

// InTx sets the message's context to ctx with tx added, and returns the message. A long-lived outbox publisher finds the
// transaction there. Cancelling ctx cancels the insert.
func InTx(ctx context.Context, msg *message.Message, tx *sql.Tx) *message.Message {
	msg.SetContext(ContextWithTx(ctx, tx))
	return msg
}

// ErrNoTx means that an event or a row needs a transaction and the context carries none.
var ErrNoTx = sentinel.New(sentinel.NoTx, "no transaction")

// ContextWithQueue is for Millrace's own packages. It works like ContextWithTx, and QueueInsert passes its rows to queue. queue
// must be safe for concurrent use. The owner of the transaction must insert the rows before it commits.
func ContextWithQueue(ctx context.Context, tx *sql.Tx, queue func(query string, args []any) error) context.Context {
	return txcontext.With(ctx, txcontext.Tx{SQL: tx, Queue: queue})
}

// QueueInsert inserts one row in the context's transaction. Use it instead of ExecContext when your handler does not need the
// result:
//
//	return event.QueueInsert(msg.Context(), "insert into entry (account, amount) values ($1, $2)", account, amount)
//
// In a handler under middleware.Dedup, the row is queued, and inserted just before the commit. If the insert fails, the event fails as
// if its handler had returned the error. The rows of one event keep their order.
//
// Queuing pays off with the setting Batch, where several events share a transaction. The rows are then inserted after the last handler.
// Rows with the same query share one statement where order and size allow, which saves a round trip for each handler. They are inserted
// in the order in which the handlers ran.
//
// Because the row is inserted later, note these differences from ExecContext:
//   - Statements that handlers run directly on the transaction do not see the row.
//   - Rolling back to a savepoint of your own does not remove the row from the queue. A failed outbox.JoinTx does.
//   - In a batch, the "set local" settings of the last handler apply to all rows, and a row trigger can see the rows of other events.
//   - If a batch's insert fails or takes more than a second, its handlers run again, each with a savepoint.
//
// "On conflict do update" works for rows with different keys. If events of a batch queue the same key, they are handled one by
// one. An event that queues the same key twice fails.
//
// The query must have the form "insert into ... values ($1, $2, ...)", optionally with "on conflict". The values must not contain
// constants, calls or casts. Arguments can be strings, numbers, booleans, times, bytes, a uuid.UUID, pointers to these, and types with a
// Value method. Their values are taken at the call. If a type of your own has other methods, convert the value to one of these types first.
//
// For any other query or argument, use ExecContext. Otherwise QueueInsert returns an error, and the event fails even if your handler
// ignores that error. A call after the handler has returned queues nothing; its error does not fail the event.
//
// In a transaction that is not a handler's, QueueInsert runs the query at once, without these checks. Without a transaction it returns
// ErrNoTx.
func QueueInsert(ctx context.Context, query string, args ...any) error {
	t := txcontext.From(ctx)
	switch {
	case !t.Exists():
		return txcontext.Missing(ctx, fmt.Errorf("event: queue insert: %w in this context: pass on the handler's", ErrNoTx))
	case t.Queue != nil:
		return t.Queue(query, args)
	case t.Native != nil:
		_, err := t.Native.Exec(ctx, query, args...)
		return err
	}
	_, err := t.SQL.ExecContext(ctx, query, args...)
	return err
}
