package inbox

// No success counts after an effect's context has ended. The exception is a handler that has acknowledged its own message: the subscriber
// then ends the context and moves on, so a rollback would lose the event. But a subscriber that has cancelled the context first has stopped
// listening, and delivers the event again. This file tells the two orders apart.

import (
	"context"
	"errors"
	"sync/atomic"
)

// ackWatch is a context that ends just after its parent. In between, it looks for the ack. So an ack that only reacts to the
// cancellation never counts as the cause of that cancellation.
type ackWatch struct {
	context.Context                 //nolint:containedctx // it is a context
	gate            context.Context //nolint:containedctx // ends once unheard is set
	acked           <-chan struct{}
	unheard         atomic.Bool // the parent was cancelled before any ack
}

// begin returns the context for the effect. acked is nil if the event has no message. Call end after the effect.
func (w *ackWatch) begin(parent context.Context, acked <-chan struct{}) (_ context.Context, end func() bool) {
	if acked == nil {
		return parent, func() bool { return false }
	}
	gate, open := context.WithCancel(context.Background())
	w.Context, w.gate, w.acked = parent, gate, acked
	return w, context.AfterFunc(parent, func() {
		defer open()
		// After a deadline, such as that of a Timeout middleware, the subscriber still listens.
		w.unheard.Store(!w.hasAck() && errors.Is(parent.Err(), context.Canceled))
	})
}

// wasHeard reports whether the subscriber has got an ack, so that the event does not come again.
func (w *ackWatch) wasHeard() bool { return w.hasAck() && !w.unheard.Load() }

func (w *ackWatch) hasAck() bool {
	select {
	case <-w.acked:
		return true
	default:
		return false
	}
}

func (w *ackWatch) Done() <-chan struct{} { return w.gate.Done() }

func (w *ackWatch) Err() error {
	if w.gate.Err() == nil {
		return nil
	}
	return w.Context.Err()
}

// AfterFunc saves package context a goroutine for each derived context.
func (w *ackWatch) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(w.gate, f) }
