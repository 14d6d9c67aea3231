package transport

// A subscriber cuts a handler when it stops waiting for it: after CloseTimeout or HandOverTimeout, or when it has lost the partition.
// It cancels the message's context, so the handler's calls fail although nothing is wrong with the event. The handler or a middleware
// may hide that error. So no answer counts after a cut, and the event is delivered again.

import (
	"context"
	"errors"
	"fmt"
)

// ErrCut is the cause of a context that one of Millrace's subscribers has cut. It wraps context.Canceled, because some libraries, such
// as net/http, return a context's cause as their error.
var ErrCut = fmt.Errorf("%w: the subscriber has stopped waiting for the handler", context.Canceled)

// WithCut returns the context for a subscriber's messages, and the function that cuts their handlers.
func WithCut(parent context.Context) (ctx context.Context, cut func()) {
	ctx, cancel := context.WithCancelCause(parent)
	return ctx, func() { cancel(ErrCut) }
}

// WasCut reports whether a cut has ended ctx. It is false if the context has ended for another reason first. That matters after a
// handler's own Ack: the subscriber ends the context and moves on, so the handler's transaction must still commit.
func WasCut(ctx context.Context) bool {
	return errors.Is(context.Cause(ctx), ErrCut)
}
