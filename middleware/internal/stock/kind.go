// Package stock recognises Watermill's middleware around and inside Dedup.
//
// A router does not list its middleware, and middleware is only a function. So this package reads function and file names, from
// the call stack or from the function itself. It rests on message/router/middleware of Watermill 1.5.2. The tests of package
// middleware run the real middleware, so they fail if a release renames it.
package stock

import (
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/callers"
)

// ErrOrder is middleware.ErrOrder.
var ErrOrder = errors.New("unsafe order of middleware")

// Kind is a middleware whose place matters. Kinds are bits, so a Kind can also be a set.
type Kind uint8

// Retry is Watermill's or Millrace's. DeadLetter and Dedup are Millrace's, and the others are Watermill's.
const (
	Retry Kind = 1 << iota
	PoisonQueue
	Deduplicator
	InstantAck
	DeadLetter
	Dedup
)

// Misplaced returns the error that tells the user what to do with the middleware.
func (k Kind) Misplaced() error { return fmt.Errorf("%w: %s", ErrOrder, remedies[k]) }

var remedies = map[Kind]string{
	Retry:        "move Retry before Dedup in AddMiddleware, because a retry in the transaction repeats the writes of the failed attempt",
	PoisonQueue:  "move PoisonQueue before Dedup in AddMiddleware, because it hides a failure from the transaction",
	DeadLetter:   "move DeadLetter before Dedup in AddMiddleware, because it hides a failure from the transaction",
	Deduplicator: "remove Watermill's Deduplicator from AddMiddleware, because it drops a failed event when it comes again; Dedup replaces it",
	InstantAck:   "remove InstantAck from AddMiddleware, and any msg.Ack, because an event that is acknowledged before its commit can be lost",
}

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
	{Retry, "/millrace/middleware.Retry.", ""},
	{DeadLetter, "/millrace/middleware.DeadLetter.handle", ""},
	{DeadLetter, "/millrace/middleware.DeadLetter.Middleware-fm", ""},
	{Dedup, "/millrace/middleware.Dedup.Middleware-fm", ""},
}

// Of returns the kind of a middleware, or 0.
func Of(m message.HandlerMiddleware) Kind {
	return ofFrame(runtime.Frame{Function: runtime.FuncForPC(reflect.ValueOf(m).Pointer()).Name()})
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

// DropsNextAttempt reports whether returning an error would lose the message. That is so if the next attempt must pass a
// Deduplicator, and no middleware stores the message first. DeadLetter stores no message in an outage.
func DropsNextAttempt(outage bool) bool { return drops(callers.Frames(), outage, false) }

// DropsAfterPanic is DropsNextAttempt for a panic that is leaving Dedup. Call it in a deferred function.
func DropsAfterPanic() bool {
	frames := callers.Frames() // the frames inside Dedup are still on the stack
	dedup := slices.IndexFunc(frames, func(f runtime.Frame) bool { return strings.HasSuffix(f.Function, "/millrace/middleware.Dedup.handle") })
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
			panicking = !strings.HasSuffix(frame.File, "/message/router/middleware/recoverer.go")
		case kind == Retry && passed:
			return true
		case kind == PoisonQueue, kind == DeadLetter && (!passed || !outage): // a DeadLetter inside the Deduplicator asks for itself
			return false
		}
	}
	return passed
}
