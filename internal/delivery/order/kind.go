// Package order finds middleware in a place where it loses events or duplicates effects: around Dedup, or inside its transaction.
// Dedup stands here for whatever begins the handler's transaction.
//
// A router does not list its middleware, and middleware is only a function. So this package reads function and file names, from
// the call stack or from the function itself. It rests on message/router/middleware of Watermill 1.5.3. SelfTest runs the real
// middleware, so it notices a release that renames it.
package order

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/process/callers"
)

// ErrOrder is middleware.ErrOrder.
var ErrOrder = errors.New("unsafe order of middleware")

// Kind is a middleware whose place matters. Kinds are bits, so a Kind can also be a set.
type Kind uint16

// Retry is Watermill's or Millrace's. DeadLetter and Dedup are Millrace's, and the others are Watermill's.
const (
	Retry Kind = 1 << iota
	PoisonQueue
	Deduplicator
	InstantAck
	DeadLetter
	Dedup
	IgnoreErrors
	Duplicator
	Throttle
)

// Misplaced returns the error that tells the user what to do with the middleware.
func (k Kind) Misplaced() error { return fmt.Errorf("%w: %s", ErrOrder, remedies[k]) }

// harm is the log line for a misplaced middleware.
func (k Kind) harm() string {
	if k == Throttle {
		return "Throttle inside an attempt can turn healthy events into dead letters"
	}
	return "Middleware can lose events or duplicate their effects"
}

// transaction names what begins the handler's transaction on a user's router. Each user has written one of the two.
const transaction = "Dedup or the pipeline's Middleware"

var remedies = map[Kind]string{
	Retry:       "move Retry before " + transaction + ", because a retry in the transaction repeats the writes of the failed attempt",
	PoisonQueue: "move PoisonQueue before " + transaction + ", because it hides a failure from the transaction",
	DeadLetter:  "move DeadLetter before Dedup, or remove it under the pipeline's Middleware, because it hides a failure from the transaction",
	Deduplicator: "remove Watermill's Deduplicator from AddMiddleware, because it drops a failed event when it comes again; " +
		"the inbox drops duplicates instead",
	InstantAck: "remove InstantAck from AddMiddleware, and any msg.Ack, because an event that is acknowledged before its commit can be lost",
	IgnoreErrors: "move IgnoreErrors before Dedup, or in a pipeline remove it and let the handler return nil or event.Permanent, " +
		"because in the transaction it would commit the writes of a failed handler",
	Duplicator: "move Duplicator before " + transaction + ", because in the transaction it would commit each effect twice",
	Throttle: "replace Throttle with handlers.ConsumerConfig.RateLimit, or move it before Timeout and " + transaction + ", " +
		"because an event that waits inside its attempt holds a connection and uses up its time limit",
}

// These functions of package delivery pause between two attempts, and open the handler's transaction.
const (
	retryFunction  = "/delivery.Retry.Run"
	effectFunction = "/delivery.(*Effect).Apply"
)

// signs has part of a function name for each kind. Watermill's also have a file, because the compiler names a closure after the
// function into which it inlines the constructor.
var signs = []struct {
	kind           Kind
	function, file string
}{
	{Retry, "/message/router/middleware.Retry.", "/message/router/middleware/retry.go"},
	{PoisonQueue, "/message/router/middleware.poisonQueue.", "/message/router/middleware/poison.go"},
	{Deduplicator, "/message/router/middleware.(*Deduplicator).Middleware", "/message/router/middleware/deduplicator.go"},
	{InstantAck, "/message/router/middleware.InstantAck", "/message/router/middleware/instant_ack.go"},
	{IgnoreErrors, "/message/router/middleware.IgnoreErrors.", "/message/router/middleware/ignore_errors.go"},
	{Duplicator, "/message/router/middleware.Duplicator", "/message/router/middleware/duplicator.go"},
	{Throttle, "/message/router/middleware.Throttle.", "/message/router/middleware/throttle.go"},
	{Retry, retryFunction, ""},
	{Retry, "/millrace/middleware.Retry.", ""},
	{DeadLetter, "/delivery.(*Settler).Deliver", ""},
	{DeadLetter, "/millrace/middleware.DeadLetter.Middleware-fm", ""},
	{Dedup, "/millrace/middleware.Dedup.Middleware-fm", ""},
	{Dedup, "/millrace/pipeline.(*Pipeline).Middleware-fm", ""},
	{Dedup, "/millrace/router.(*Router).Middleware-fm", ""},
	{Dedup, "/millrace/millracetest.(*Kit).Middleware-fm", ""},
}

// Func is a middleware or a handler.
type Func interface {
	message.HandlerMiddleware | message.HandlerFunc | message.NoPublishHandlerFunc
}

// Of returns the kind of a middleware or of the handler that it returns, or 0.
func Of[F Func](f F) Kind {
	function := runtime.FuncForPC(reflect.ValueOf(f).Pointer())
	if function == nil {
		return 0
	}
	file, _ := function.FileLine(function.Entry())
	return ofFrame(runtime.Frame{Function: function.Name(), File: file})
}

// Wraps reports whether something has taken the place of a handler. Only then can foreign middleware stand around that handler.
func Wraps[F Func](f, handler F) bool {
	return reflect.ValueOf(f).Pointer() != reflect.ValueOf(handler).Pointer()
}

func ofFrame(frame runtime.Frame) Kind {
	// These two also run when a handler publishes through the Deduplicator's publisher decorator, which is no middleware.
	if strings.HasSuffix(frame.Function, ".IsDuplicate") || strings.Contains(frame.Function, "deduplicatingPublisherDecorator") {
		return 0
	}
	for _, sign := range signs {
		if strings.Contains(frame.Function, sign.function) || sign.file != "" && strings.HasSuffix(frame.File, sign.file) {
			return sign.kind
		}
	}
	return 0
}

func ofFrames(frames []runtime.Frame) (kinds Kind) {
	for _, frame := range frames {
		kinds |= ofFrame(frame)
	}
	return kinds
}

const recovererFile = "/message/router/middleware/recoverer.go"

func isRecoverer(frame runtime.Frame) bool { return strings.HasSuffix(frame.File, recovererFile) }

// Bridge shows a Deduplicator to the goroutine that Millrace's Recoverer starts. It reads the stack once, because a handler's
// middleware never changes.
type Bridge struct {
	once  sync.Once
	outer []runtime.Frame // nil without a Deduplicator
}

type outerKey struct{}

// Cross adds the callers to the message's context if one of them is a Deduplicator.
func (b *Bridge) Cross(msg *message.Message) {
	b.once.Do(func() {
		if frames := around(msg.Context()); ofFrames(frames)&Deduplicator != 0 {
			b.outer = slices.Insert(frames, 0, runtime.Frame{File: recovererFile})
		}
	})
	if b.outer != nil {
		msg.SetContext(context.WithValue(msg.Context(), outerKey{}, b.outer))
	}
}

// around returns the callers, innermost first, including those beyond a Bridge.
func around(ctx context.Context) []runtime.Frame {
	outer, _ := ctx.Value(outerKey{}).([]runtime.Frame)
	return append(callers.Frames(), outer...)
}

// DropsNextAttempt reports whether returning an error would lose the message. That is so if the next attempt must pass a
// Deduplicator, and no middleware stores the message first. DeadLetter stores no message in an outage.
func DropsNextAttempt(ctx context.Context, outage bool) bool {
	return drops(around(ctx), outage, false)
}

// DropsAfterPanic is DropsNextAttempt for a panic that is leaving Dedup. Call it in a deferred function.
func DropsAfterPanic(ctx context.Context) bool {
	frames := around(ctx) // the frames inside Dedup are still on the stack
	dedup := slices.IndexFunc(frames, func(f runtime.Frame) bool { return strings.HasSuffix(f.Function, effectFunction) })
	return drops(frames[dedup+1:], false, true)
}

// drops follows a failure outwards through the frames.
func drops(frames []runtime.Frame, outage, panicking bool) bool {
	passed := false
	for _, frame := range frames {
		switch kind := ofFrame(frame); {
		case kind == Deduplicator:
			passed = true
		case panicking: // other middleware reacts only after a Recoverer has made it an error
			panicking = !isRecoverer(frame)
		case kind == Retry && passed:
			return true
		case kind == PoisonQueue, kind == DeadLetter && (!passed || !outage): // a DeadLetter inside the Deduplicator asks for itself
			return false
		}
	}
	return passed
}
