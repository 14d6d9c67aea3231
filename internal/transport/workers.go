package transport

import "sync/atomic"

// Workers counts the busy workers of a consumer's topic, so that the topic's parked events can borrow idle ones. The broker's
// subscription lends, and the inbox's subscription borrows. A nil Workers lends none. It is safe for concurrent use.
//
// New events come first. A quarter of the workers is never lent, and a worker that returns goes to a new event that waits for one.
type Workers struct {
	// Batch is how many workers share one connection. A parked event has a connection of its own, so it borrows that many.
	Batch int

	busy atomic.Pointer[chan struct{}] // an element for each worker that delivers or is lent
}

// Open says how many workers the broker's subscription has. Call it once, before Take.
func (w *Workers) Open(workers int) {
	if w != nil {
		busy := make(chan struct{}, workers)
		w.busy.Store(&busy)
	}
}

// Take waits until a new event may be delivered. It returns false if stop is closed first. Otherwise call Give afterwards.
func (w *Workers) Take(stop <-chan struct{}) bool {
	if w == nil {
		return true
	}
	select {
	case *w.busy.Load() <- struct{}{}:
		return true
	case <-stop:
		return false
	}
}

// Give undoes Take.
func (w *Workers) Give() {
	if w != nil {
		<-*w.busy.Load()
	}
}

// Borrow takes the workers that new events can spare, and returns how many parked events may run on them. It does not wait.
func (w *Workers) Borrow() (events int) {
	if w == nil || w.busy.Load() == nil {
		return 0
	}
	busy, taken := *w.busy.Load(), 0
	for range cap(busy)*3/4 - len(busy) {
		select {
		case busy <- struct{}{}:
			taken++
		default:
		}
	}
	for range taken % w.weight() {
		w.Give()
	}
	return taken / w.weight()
}

// Return gives back the workers of that many parked events.
func (w *Workers) Return(events int) {
	for ; events > 0; events-- {
		for range w.weight() {
			w.Give()
		}
	}
}

func (w *Workers) weight() int { return max(w.Batch, 1) }
