package transport

import "sync/atomic"

const (
	// MinBatchesAtOnce is how many transactions a topic with Batch runs on a pool without a limit, where more could use up the server's
	// connections. While one waits for the server or a handler, the others work.
	MinBatchesAtOnce = 3
	// maxBatchesAtOnce equals the default number of a topic's transactions without Batch.
	maxBatchesAtOnce = 16
)

// Share returns how many of n workers or connections retries may take, because they tend to hang. The batches of a pool have the same
// share, because they keep their connections long.
func Share(n int) int { return n * 3 / 4 }

// BatchesAtOnce returns over how many transactions a topic with Batch spreads its events, if handlers may use so many connections.
func BatchesAtOnce(connections int) int {
	return min(max(connections, MinBatchesAtOnce), maxBatchesAtOnce)
}

// Workers counts the busy workers of a consumer's topic, so that the topic's parked events can borrow idle ones. The broker's
// subscription lends, and the inbox's subscription borrows. A nil Workers lends none. It is safe for concurrent use.
//
// New events come first. Only the Share of the workers is lent, and a worker that returns goes to a new event that waits for one.
type Workers struct {
	// Batch is how many workers share one connection. A parked event has a connection of its own.
	Batch int
	// Waits says that the workers mostly hold no connection, because they wait for a call or for the rate limit.
	Waits bool
	// Foreign says that the subscriber is another library's. It names no number of workers, so only Observe shows that it has several.
	Foreign bool

	busy atomic.Pointer[chan struct{}] // an element for each worker that delivers or is lent

	observed atomic.Int32 // the new events of a foreign subscriber that are being tried
	several  atomic.Bool  // observed has been above 1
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

// Observe notes that the attempts of a new event begin. Call end before the event is acked or nacked.
func (w *Workers) Observe() (end func()) {
	if w == nil || !w.Foreign {
		return func() {}
	}
	if w.observed.Add(1) > 1 {
		w.several.Store(true)
	}
	return func() { w.observed.Add(-1) }
}

// IsSingle reports whether the broker's subscription has only one worker. A foreign one has, until it delivers two events at once.
func (w *Workers) IsSingle() bool {
	if w != nil && w.Foreign {
		return !w.several.Load()
	}
	return w != nil && w.busy.Load() != nil && cap(*w.busy.Load()) == 1
}

// Lendable returns how many workers can be lent while no new event has one.
func (w *Workers) Lendable() int {
	if w == nil || w.busy.Load() == nil {
		return 0
	}
	return Share(cap(*w.busy.Load()))
}

// Borrow takes the workers that new events can spare, up to most, and returns their number. It does not wait.
func (w *Workers) Borrow(most int) (taken int) {
	lendable := w.Lendable()
	if lendable == 0 {
		return 0
	}
	busy := *w.busy.Load()
	for range min(lendable-len(busy), most) {
		select {
		case busy <- struct{}{}:
			taken++
		default:
		}
	}
	return taken
}

// Return gives back borrowed workers.
func (w *Workers) Return(workers int) {
	for range workers {
		w.Give()
	}
}
