package throttle

import (
	"context"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/process/outage"
)

const (
	// keysToOpen is how many keys must fail in a row. One key, or an event that has failed before, may have a fault of its own.
	keysToOpen = 5
	trialGap   = time.Second
	// quietTime is how long an open breaker is reported without a failed call. It is above the default of Park.MaxDelay.
	quietTime = 10 * time.Minute
)

var breakerOpen = outage.Lines{
	Begins: "The circuit breaker is open: calls keep failing, so this process makes one a second until one succeeds",
	Lasts:  "The circuit breaker is still open",
	Ends:   "The circuit breaker is closed",
}

// Breaker is the circuit breaker of one route in one process. While it is open, it lets one call a second pass as a trial.
// A nil Breaker never opens.
type Breaker struct {
	logger watermill.LoggerAdapter
	log    outage.Log

	mu        sync.Mutex
	failed    map[string]bool // the keys whose first tries have failed since the last success
	closed    chan struct{}   // nil unless the breaker is open
	nextTrial time.Time
	untried   int // waiting events that have not failed yet
}

// NewBreaker returns a closed breaker. The logger should name the route.
func NewBreaker(logger watermill.LoggerAdapter) *Breaker {
	return &Breaker{logger: logger, failed: map[string]bool{}}
}

// Succeeded closes the breaker.
func (b *Breaker) Succeeded() {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	clear(b.failed)
	if b.closed != nil {
		close(b.closed)
		b.closed = nil
		b.log.Ended(b.logger, breakerOpen, nil)
	}
}

// Failed notes a failed call. untried means that it was the event's first try.
func (b *Breaker) Failed(key string, untried bool, err error) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed == nil && untried {
		if b.failed[key] = true; len(b.failed) == keysToOpen {
			b.closed, b.nextTrial = make(chan struct{}), time.Now().Add(trialGap)
		}
	}
	if b.closed != nil {
		b.log.Failed(b.logger, breakerOpen, err, nil)
	}
}

// Failing reports whether the breaker is open and has seen a failure lately. A breaker whose events were discarded, or have moved to
// another process, stays open until its next call. That must not keep an alert firing.
func (b *Breaker) Failing() bool { return b != nil && b.log.FailedWithin(quietTime) }

func (b *Breaker) isOpen() bool {
	if b == nil {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.closed != nil
}

// wait blocks until the breaker is closed, or has chosen this delivery for a trial. Untried events go first. Otherwise events that
// always fail would keep the breaker open.
func (b *Breaker) wait(ctx context.Context, untried bool) (trial bool, err error) {
	if b == nil {
		return false, nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if untried {
		b.untried++
		defer func() { b.untried-- }()
	}
	for b.closed != nil && ctx.Err() == nil {
		closed, left := b.closed, time.Until(b.nextTrial)
		if left <= 0 && (untried || b.untried == 0) {
			b.nextTrial = time.Now().Add(trialGap)
			return true, nil
		}
		if left <= 0 {
			left = trialGap
		}
		b.mu.Unlock()
		select {
		case <-closed:
		case <-time.After(left):
		case <-ctx.Done():
		}
		b.mu.Lock()
	}
	return false, ctx.Err()
}
