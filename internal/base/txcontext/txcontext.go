// Package txcontext holds the transaction that a context carries. Packages event, outbox, inbox and pgxtx share it here, so that
// event needs no driver and the public API needs no interface for transactions.
package txcontext

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
)

// Tx is a transaction of database/sql, of a driver's own API, or of both. The zero value is no transaction.
type Tx struct {
	SQL *sql.Tx
	// Native is used instead of SQL to write events, unless it is nil.
	Native Native
	// Queue takes the rows of event.QueueInsert. If it is nil, they are inserted at once.
	Queue func(query string, args []any) error
	// Conn is the connection under SQL. Only the transactions of a handler, of outbox.JoinTx and of outbox.IndependentTx have it.
	Conn Conn
	// Savepoints counts the savepoints that pgxtx has made on Conn for one handler or function. It is set whenever Conn is.
	Savepoints *atomic.Uint64
}

// Native is a transaction of a driver's own API.
type Native interface {
	// Exec runs a statement and returns the number of rows that it changed.
	Exec(ctx context.Context, query string, args ...any) (int64, error)
	// Each calls row for every row of a query and stops at the first error.
	Each(ctx context.Context, query string, args []any, row func(scan func(...any) error) error) error
	// Same reports whether other is the same transaction. other may be nil.
	Same(other Native) bool
	// Abort makes sure that the transaction cannot commit.
	Abort(ctx context.Context)
	// Cut is Abort for a transaction that another goroutine is using.
	Cut()
}

// Conn gives exclusive access to a driver's connection, like sql.Conn.
type Conn interface {
	Raw(use func(driverConn any) error) error
}

type key struct{}

// With returns a context that carries tx instead of any earlier transaction.
func With(ctx context.Context, tx Tx) context.Context { return context.WithValue(ctx, key{}, tx) }

// Without returns a context that carries neither a transaction nor a Scope.
func Without(ctx context.Context) context.Context {
	return mixed{With(ctx, Tx{}), ctx}
}

// WithValuesOf returns a context that has the end and the transaction of ctx, and no Scope. All other values, such as a message's
// trace and delay, are those of values.
func WithValuesOf(ctx, values context.Context) context.Context {
	return mixed{ctx, context.WithoutCancel(values)}
}

// mixed has the end and the transaction of its Context, no Scope, and all else from values.
type mixed struct {
	context.Context                 //nolint:containedctx // it is a context
	values          context.Context //nolint:containedctx // the same
}

// AfterFunc lets package context watch c without a goroutine. A driver watches the context of each statement.
func (c mixed) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(c.Context, f) }

func (c mixed) Value(name any) any {
	switch name.(type) {
	case key:
		return c.Context.Value(name)
	case scopeKey:
		return nil
	}
	return c.values.Value(name)
}

type noTransactionKey struct{}

// WithNoTransaction returns the context for a handler whose consumer has NoTransaction.
func WithNoTransaction(ctx context.Context, handled Cause) context.Context {
	return &noTransaction{ctx, handled}
}

type noTransaction struct {
	context.Context //nolint:containedctx // it is a context
	handled         Cause
}

func (c *noTransaction) Value(name any) any {
	switch name.(type) {
	case noTransactionKey:
		return true
	case causeKey:
		return &c.handled
	}
	return c.Context.Value(name)
}

// Missing returns err, which says that ctx carries no transaction. If NoTransaction is the reason, it adds that.
func Missing(ctx context.Context, err error) error {
	if ctx.Value(noTransactionKey{}) == nil {
		return err
	}
	return fmt.Errorf("%w (the handler's consumer has NoTransaction: remove that setting, begin a transaction with outbox.JoinTx, "+
		"or publish through the pipeline's Publisher)", err)
}

// From returns the transaction that ctx carries.
func From(ctx context.Context) Tx {
	tx, _ := ctx.Value(key{}).(Tx)
	return tx
}

// Exists reports whether t is a transaction.
func (t Tx) Exists() bool { return t.SQL != nil || t.Native != nil }

// Same reports whether two transactions that exist are the same.
func (t Tx) Same(other Tx) bool {
	if t.SQL != nil {
		return t.SQL == other.SQL
	}
	return t.Native.Same(other.Native)
}
