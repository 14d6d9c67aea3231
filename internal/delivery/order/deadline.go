package order

// A deadline on the message's context may be a time limit of middleware, or one that the handler has set for a step of its own. Both look
// the same afterwards. But context.WithTimeout asks its parent for the deadline, and a context with a deadline answers without asking
// further. So the handler's question reaches Deadlines only if no middleware has set a deadline.

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/process/callers"
)

// maxAskers limits the call stacks that one run keeps. One stack of the handler is enough, and few middleware ask before it.
const maxAskers = 4

// Deadlines is the context of one run of a handler and its middleware.
type Deadlines struct {
	context.Context //nolint:containedctx // it is a context

	mu     sync.Mutex
	askers []callers.Stack
}

// WatchDeadlines gives msg the context for its next run.
func WatchDeadlines(msg *message.Message) *Deadlines {
	d := &Deadlines{Context: msg.Context()}
	msg.SetContext(d)
	return d
}

// Deadline notes who asks.
func (d *Deadlines) Deadline() (time.Time, bool) {
	d.mu.Lock()
	if len(d.askers) < maxAskers {
		d.askers = append(d.askers, callers.Capture())
	}
	d.mu.Unlock()
	return d.Context.Deadline()
}

// Missed reports whether a handler that has just returned was past a deadline that may not be its own. A cancelled context proves nothing
// here, because Watermill's Timeout also leaves one behind after a healthy return.
func (d *Deadlines) Missed(msg *message.Message) bool {
	if !errors.Is(msg.Context().Err(), context.DeadlineExceeded) {
		return false
	}
	if errors.Is(d.Err(), context.DeadlineExceeded) {
		return true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	own := false
	for _, asker := range d.askers {
		inHandler, _ := splitAtHandler(framesInsideDedup(asker.Frames()))
		if slices.ContainsFunc(inHandler, isTimeout) { // the handler was wrapped before it was added
			return true
		}
		own = own || len(inHandler) > 0
	}
	return !own
}

func isTimeout(frame runtime.Frame) bool {
	return strings.HasSuffix(frame.File, "/message/router/middleware/timeout.go")
}

// RunHandler calls a user's handler, behind all its middleware. Its frame shows on the call stack where that handler begins.
func RunHandler(run func()) { run() }

// splitAtHandler returns the frames of the handler and of its middleware. If no frame marks the handler's start, all count as
// middleware. That happens on another goroutine, and with Watermill's AddHandler, which does not wrap the handler.
func splitAtHandler(frames []runtime.Frame) (handler, middleware []runtime.Frame) {
	at := slices.IndexFunc(frames, func(frame runtime.Frame) bool {
		return strings.HasSuffix(frame.Function, "/order.RunHandler") || strings.Contains(frame.Function, "(*Router).AddConsumerHandler.func")
	})
	return frames[:at+1], frames[at+1:]
}
