// Package enclosing tells a publisher that its caller runs inside one of Millrace's transactions, although its message carries none.
// Such a message would commit by itself, once for each attempt.
//
// Only the call stack connects the two, so a goroutine that the function has started counts as outside. A transaction pays two atomic
// loads, and a Publish without a transaction searches its callers for one return address. Neither allocates.
package enclosing

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/millrace-go/millrace/event"
)

// ErrOutside is the error of a refused Publish, and of the transactions around it. It begins with the remedy, because tables cut long errors.
var ErrOutside = fmt.Errorf("give the message its function's context, with message.NewMessageWithContext or CopyWithContext. "+
	"Inside a handler or JoinTx, it would otherwise survive a rollback. If it must, or is for another database, "+
	"publish it inside outbox.IndependentTx with that call's context: %w", event.ErrNoTx)

// refusals is global, because a message without a context leads to no transaction. Each Run takes its own out again.
var refusals = struct {
	latest atomic.Uint64 // the number of the latest refusal in the process

	mu      sync.Mutex
	waiting map[string][]uint64 // by goroutine, the numbers of the refusals whose Run has not ended, in ascending order
}{waiting: map[string][]uint64{}}

// Run calls fn, which is a user's function in a transaction. If Refuse has failed inside fn, the result matches ErrOutside, even if fn
// has hidden that error. It also matches fn's own error.
// Unless fn panics, each Run further out on this goroutine fails too, because its function may hide that result.
func Run(fn func() error) error {
	before, returned := refusals.latest.Load(), false
	defer func() {
		if !returned { // after a panic, its refusals would stay in the map
			takeRefusals(before)
		}
	}()
	err := mark(fn)
	returned = true
	if !takeRefusals(before) {
		return err
	}
	_ = Refuse() // for the next Run further out, if there is one
	switch {
	case errors.Is(err, ErrOutside):
		return err
	case err == nil:
		return ErrOutside
	}
	return fmt.Errorf("%w; also: %w", err, ErrOutside)
}

// mark is the frame that shows a running function of Run.
//
//go:noinline
func mark(fn func() error) error { return call(fn) }

// call gives mark one return address, whatever the compiler makes of the call of fn.
//
//go:noinline
func call(fn func() error) error { return fn() }

// inRun is that return address.
var inRun = func() uintptr {
	var address [1]uintptr
	_ = mark(func() error {
		runtime.Callers(3, address[:]) // skips Callers, this function and call
		return nil
	})
	return address[0]
}()

// Refuse returns ErrOutside if Run is among its callers, and makes each such Run fail. Otherwise it returns nil.
func Refuse() error {
	if !isInRun() {
		return nil
	}
	id := goroutine()
	refusals.mu.Lock()
	defer refusals.mu.Unlock()
	refusals.waiting[id] = append(refusals.waiting[id], refusals.latest.Add(1))
	return ErrOutside
}

func isInRun() bool {
	var callers [128]uintptr
	for skip := 0; ; skip += len(callers) {
		n := runtime.Callers(skip, callers[:])
		if found := slices.Contains(callers[:n], inRun); found || n < len(callers) {
			return found
		}
	}
}

// takeRefusals removes this goroutine's refusals with a number above before, and reports whether there were any.
func takeRefusals(before uint64) bool {
	if refusals.latest.Load() == before {
		return false
	}
	id := goroutine()
	refusals.mu.Lock()
	defer refusals.mu.Unlock()
	numbers := refusals.waiting[id]
	older, _ := slices.BinarySearch(numbers, before+1) // these belong to a Run further out
	if older == 0 {
		delete(refusals.waiting, id)
	} else {
		refusals.waiting[id] = numbers[:older]
	}
	return older < len(numbers)
}

// goroutine returns the number in "goroutine 17 [running]:", which is the first line of a stack trace.
func goroutine() string {
	var start [32]byte
	return strings.Fields(string(start[:runtime.Stack(start[:], false)]))[1]
}
