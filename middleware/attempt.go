package middleware

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/failure"
	"github.com/millrace-go/millrace/internal/guard"
	"github.com/millrace-go/millrace/middleware/internal/stock"
)

// Drain keeps a shutdown from counting as a failure. Closing a router cancels the contexts of its messages, so running handlers
// return errors.
//
// If a handler fails after the delivery's context has ended, Drain nacks the message and returns nil, whatever the error was.
// Outer middleware, including Watermill's PoisonQueue, can then neither acknowledge the message nor see a failure. If the handler
// succeeds despite the shutdown, the message is acknowledged. If the context has ended already, the handler is not called.
// If the message was acknowledged too early to be nacked, Drain returns ErrOrder.
//
// Put Drain outside all middleware that makes dead letters. Outer middleware that commits on a nil error must check the message's
// context itself. Put Timeout inside Drain, because an outer deadline looks like a shutdown. If that repeats for 30 s, Drain names the
// event on standard error. Watermill's Timeout leaves an ended context on the message. Drain replaces it with the delivery's
// context and keeps its values, so that an outer PoisonQueue can publish the message.
func Drain(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		growStack(false) // the router starts a goroutine for each message
		ctx := msg.Context()
		if ctx.Err() != nil {
			return nil, nack(ctx, msg, ctx.Err())
		}
		produced, err := callAndRestore(ctx, h, msg)
		if err != nil && (ctx.Err() != nil || errors.Is(err, errStopping)) {
			return nil, nack(ctx, msg, err)
		}
		return produced, err
	}
}

// callAndRestore calls h, and then replaces an ended context of msg, also after a panic. That must precede a nack, after which the
// subscriber may read the message.
func callAndRestore(ctx context.Context, h message.HandlerFunc, msg *message.Message) ([]*message.Message, error) {
	defer func() {
		if left := msg.Context(); left.Err() != nil && ctx.Err() == nil {
			msg.SetContext(&restored{ctx, context.WithoutCancel(left).Value})
		}
	}()
	return call(h, msg)
}

// restored is the delivery's context with the values that inner middleware has added. Outer middleware may read them.
type restored struct {
	context.Context //nolint:containedctx // it is a context
	value           func(key any) any
}

func (r *restored) Value(key any) any {
	if value := r.value(key); value != nil {
		return value
	}
	return r.Context.Value(key) // context.Cause needs this
}

func nack(ctx context.Context, msg *message.Message, err error) error {
	if ctx.Err() != nil { // a real shutdown is over before this logs
		logRepeats(guard.OrStandardError(nil), nil, "", msg,
			fmt.Errorf("its context ends before each delivery does: move Timeout after Drain, and look at the subscriber's own limit: %w", err))
	}
	if msg.Nack() {
		return nil
	}
	return fmt.Errorf("middleware: %w", stock.InstantAck.Misplaced())
}

// ErrTimeout means that an attempt ran out of its time.
var ErrTimeout = fmt.Errorf("attempt ran out of time: %w", context.DeadlineExceeded)

// Timeout cancels the context of each attempt after d. It cannot stop a handler that ignores its context. Each attempt gets the
// full time, because Timeout restores the message's context afterwards. Dedup.HandlerTimeout also limits an attempt.
//
// If an attempt fails after its deadline, Timeout returns the transient ErrTimeout in place of its error. Only an error that
// wraps inbox.ErrInfrastructure is returned unchanged.
func Timeout(d time.Duration) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			delivery := msg.Context()
			defer msg.SetContext(delivery)
			ctx, cancel := context.WithTimeout(delivery, d)
			defer cancel()
			msg.SetContext(ctx)

			produced, err := call(h, msg)
			late := err != nil && delivery.Err() == nil && errors.Is(ctx.Err(), context.DeadlineExceeded)
			if late && !errors.Is(err, inbox.ErrInfrastructure) {
				// Keep only the text. The timeout caused this error, so it must not count as permanent or as an outage.
				return nil, fmt.Errorf("middleware: %w, after %s: %s", ErrTimeout, d, describe(err))
			}
			return produced, err
		}
	}
}

// Recoverer turns a panic or runtime.Goexit into a *PanicError. It runs the handler on a separate goroutine and waits for it. On
// the router's goroutine, Goexit would leave the message without an ack or nack for ever.
func Recoverer(h message.HandlerFunc) message.HandlerFunc {
	var bridge stock.Bridge
	return func(msg *message.Message) ([]*message.Message, error) {
		bridge.Cross(msg)
		return recovered(h, msg)
	}
}

func recovered(h message.HandlerFunc, msg *message.Message) (produced []*message.Message, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		growStack(false)
		returned := false
		defer func() {
			if !returned {
				produced, err = nil, &PanicError{Value: recover(), Stack: debug.Stack()}
			}
		}()
		produced, err = call(h, msg)
		returned = true
	}()
	<-done
	return produced, err
}

// call calls the next link of a chain, and replaces an error whose methods panic. Each middleware works alone, so each must use it.
func call(h message.HandlerFunc, msg *message.Message) ([]*message.Message, error) {
	produced, err := h(msg)
	return produced, failure.Safe(err)
}

// growStack grows the stack to 16 KiB at once, for middleware and database calls. A goroutine starts with 2 KiB. Growing later
// takes several times as long, because each step copies all frames. The parameter keeps the compiler from removing the array.
// Always pass false. The frame still has room for the array, but the array is never zeroed.
//
//go:noinline
func growStack(use bool) {
	if use {
		var room [12 << 10]byte
		runtime.KeepAlive(&room)
	}
}

// PanicError is the error that Recoverer returns after a panic or runtime.Goexit. It is a transient failure.
type PanicError struct {
	// Value is what the handler panicked with, nil after runtime.Goexit.
	Value any
	// Stack is the handler's stack trace at that moment.
	Stack []byte
}

func (e *PanicError) Error() string {
	if e.Value == nil {
		return "handler called runtime.Goexit"
	}
	return "handler panicked: " + guard.Text(e.Value)
}
