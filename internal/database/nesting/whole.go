package nesting

import (
	"context"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/base/txcontext"
)

// Whole calls write without a savepoint, and makes sure that tx commits all of its parts or none. If the handler or function that got ctx
// returns meanwhile, both write and the transaction fail. A single part commits wholly or not at all, and so needs no such guard.
//
// Whole cannot guard a transaction that the application has begun, or a write that begins after the function has returned.
func Whole(ctx context.Context, tx txcontext.Tx, parts int, write func() error) (err error) {
	if parts < 2 {
		return write()
	}
	scope := txcontext.ScopeOf(ctx)
	if scope == nil || !txcontext.From(scope).Same(tx) {
		return write()
	}
	for ; scope != nil; scope = scope.Outer { // the context of a finished savepoint still writes in the scope around it
		if scope.Enter() {
			defer func() { err = leave(scope, err) }()
			break
		}
	}
	return write()
}

// leave ends a call that has entered scope, and returns the call's result. A call that has outlived the scope fails, even if all its
// statements have succeeded.
func leave(scope *txcontext.Scope, err error) error {
	switch {
	case scope.Leave():
		return err
	case err == nil:
		return txcontext.ErrDeserted
	case errors.Is(err, txcontext.ErrDeserted):
		return err
	}
	return fmt.Errorf("%w: %w", err, txcontext.ErrDeserted)
}
