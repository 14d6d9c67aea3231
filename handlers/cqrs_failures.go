package handlers

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/nesting"
)

// undoingFailures runs each command in a savepoint, because AckCommandHandlingErrors hides its error from the transaction. handle may be nil.
func undoingFailures(handle cqrs.CommandProcessorOnHandleFn) cqrs.CommandProcessorOnHandleFn {
	if handle == nil {
		handle = func(params cqrs.CommandProcessorOnHandleParams) error {
			return params.Handler.Handle(params.Message.Context(), params.Command)
		}
	}
	return func(params cqrs.CommandProcessorOnHandleParams) error {
		ctx := params.Message.Context()
		scope := nesting.HandlerOf(ctx)
		if scope == nil { // the consumer has NoTransaction
			return handle(params)
		}
		defer params.Message.SetContext(ctx)
		var failed error
		target, err := nesting.Find(ctx, scope.Pool)
		if err == nil {
			err = target.Run(ctx, "handlers", func(ctx context.Context) error {
				params.Message.SetContext(ctx)
				failed = handle(params)
				return failed
			})
		}
		if err != nil && (failed == nil || failure.LostRace(failed)) { // the command is not at fault, so it must not be acknowledged
			scope.Rows.Fail(err)
		}
		return err
	}
}
