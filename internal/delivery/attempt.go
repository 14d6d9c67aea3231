package delivery

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// ErrTimeout means that an attempt ran out of its time.
var ErrTimeout = fmt.Errorf("attempt ran out of time: %w", context.DeadlineExceeded)

// TimeLimit is the time limit of one attempt. It cannot stop a handler that ignores its context.
type TimeLimit struct {
	msg             *message.Message
	before, attempt context.Context //nolint:containedctx // the message's contexts without and with the limit
	cancel          context.CancelFunc
	length          time.Duration
}

// Limit gives the message a context that ends after d. Call End afterwards.
func Limit(msg *message.Message, d time.Duration) TimeLimit {
	l := limitOf(msg.Context(), d)
	l.msg = msg
	msg.SetContext(l.attempt)
	return l
}

func limitOf(ctx context.Context, d time.Duration) TimeLimit {
	l := TimeLimit{before: ctx, length: d}
	l.attempt, l.cancel = context.WithTimeout(ctx, d)
	return l
}

// Explain replaces the error of an attempt that failed after its time by the transient ErrTimeout, unless the error wraps
// inbox.ErrInfrastructure. An attempt that succeeds late has succeeded.
func (l TimeLimit) Explain(err error) error {
	if err == nil || !l.passed() || errors.Is(err, inbox.ErrInfrastructure) {
		return err
	}
	return timedOut(err, l.length)
}

func (l TimeLimit) passed() bool {
	return l.before.Err() == nil && errors.Is(l.attempt.Err(), context.DeadlineExceeded)
}

// explainOverrun is Explain for the time limit that the inbox gives a handler. ctx is the delivery's context.
func explainOverrun(ctx context.Context, err error) error {
	if overrun, ok := errors.AsType[*failure.Overrun](err); ok && ctx.Err() == nil {
		return timedOut(err, overrun.Limit)
	}
	return err
}

// timedOut keeps only the text of err, and its request to be parked. The timeout has caused it, so it must not count as permanent or
// as an outage.
func timedOut(err error, after time.Duration) error {
	replaced := fmt.Errorf("middleware: %w, after %s: %s", ErrTimeout, after, Describe(err))
	if wait, asked := sentinel.WaitOf(err); asked {
		return event.RetryAfter(replaced, wait)
	}
	if failure.IsLasting(err) {
		return failure.Lasting(replaced)
	}
	return replaced
}

// End restores the message's context, so that the next attempt gets the full time.
func (l TimeLimit) End() {
	l.cancel()
	l.msg.SetContext(l.before)
}

// PanicError is the transient error of a panic or of runtime.Goexit. Users know it as middleware.PanicError.
type PanicError struct {
	Value any
	Stack []byte
}

func (e *PanicError) Error() string {
	if e.Value == nil {
		return "handler called runtime.Goexit"
	}
	return "handler panicked: " + guard.Text(e.Value)
}

// Recover calls f with the argument, and turns a panic or runtime.Goexit into a *PanicError. It runs f on a separate goroutine and
// waits for it. On the router's goroutine, Goexit would leave the message without an ack or nack for ever.
func Recover[T any](argument T, f func(T) error) (err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		GrowStack(false)
		returned := false
		defer func() {
			if !returned {
				err = &PanicError{Value: recover(), Stack: debug.Stack()}
			}
		}()
		err = guard.Safe(f(argument))
		returned = true
	}()
	<-done
	return err
}

// panicOf calls a hook that runs before the commit, and returns its panic as a *PanicError.
func panicOf(name string, hook func()) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &PanicError{Value: name + ": " + guard.Text(value), Stack: debug.Stack()}
		}
	}()
	hook()
	return nil
}

// GrowStack grows the stack to 16 KiB at once, for middleware and database calls. A goroutine starts with 2 KiB. Growing later
// takes several times as long, because each step copies all frames. The parameter keeps the compiler from removing the array.
// Always pass false. The frame still has room for the array, but the array is never zeroed.
//
//go:noinline
func GrowStack(use bool) {
	if use {
		var room [12 << 10]byte
		runtime.KeepAlive(&room)
	}
}
