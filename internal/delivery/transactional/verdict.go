package transactional

// Middleware such as PoisonQueue can turn any error into an ack. So the ack of an interrupted delivery counts only if the inbox has
// recorded the event. Subscription.ackCounts applies that rule.

import (
	"sync/atomic"

	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/lostcontext"
	"github.com/millrace-go/millrace/internal/process/nudge"
)

// verdict collects the facts by which the router's ack of one message is judged. The middleware adds them on the router's goroutine, and
// the Subscription reads them on its own. Both may run at once, because a handler can ack its message before its commit.
type verdict struct {
	ended <-chan struct{}      // closed when the context of the subscriber's message ends
	lost  *lostcontext.Tracker // knows whether a held message may have been acked

	running  atomic.Int32  // the calls of Millrace's middleware that have not returned
	returned chan struct{} // gets a signal whenever such a call returns

	recorded    atomic.Bool // the inbox has the event's result
	interrupted atomic.Bool // the middleware wants the event to come again
}

// enter notes that Millrace's middleware is running. Until leave is called, the Subscription does not act on an ack.
func (v *verdict) enter() { v.running.Add(1) }

func (v *verdict) leave() {
	v.running.Add(-1)
	nudge.Send(v.returned)
}

// isOpen reports whether Millrace's middleware is running, and may still add facts.
func (v *verdict) isOpen() bool { return v.running.Load() > 0 }

// await waits until the facts are complete. It returns false if gone is closed first.
func (v *verdict) await(gone <-chan struct{}) bool {
	for v.isOpen() {
		select {
		case <-v.returned:
		case <-gone:
			return false
		}
	}
	return true
}

// noteRecorded notes that the inbox has the event's result, if stored is true.
func (v *verdict) noteRecorded(stored bool) {
	if stored {
		v.recorded.Store(true)
	}
}

// noteInterrupted notes whether the event must come again. The latest call counts.
func (v *verdict) noteInterrupted(interrupted bool) { v.interrupted.Store(interrupted) }

// isRecorded reports whether the inbox has the event's result. An ack is then always safe.
func (v *verdict) isRecorded() bool { return v.recorded.Load() }

// refusesAck reports whether the delivery was interrupted before the inbox has recorded the event. An ack then becomes a nack, because
// middleware such as PoisonQueue may have turned the interruption's error into this ack.
func (v *verdict) refusesAck() bool {
	interrupted := delivery.IsClosed(v.ended) || v.interrupted.Load() || v.lost.HasReleased()
	return interrupted && !v.isRecorded()
}
