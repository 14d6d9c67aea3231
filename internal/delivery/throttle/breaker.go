package throttle

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/process/outage"
)

const (
	// A provider counts as down when the first tries of keysToOpen keys fail in a row, or triesToOpen first tries of more than one key.
	// One key, or an event that has failed before, may have a fault of its own.
	keysToOpen  = 5
	triesToOpen = 20
	trialGap    = time.Second
	// pollingTime is how long a provider counts as one that is polled, after it has answered an event only at a later try. Its requests
	// to wait open no breaker meanwhile. Otherwise a run of first tries would open it again, and keep the due events from all workers.
	pollingTime = time.Minute
	// silentTime is how long all calls may fail before a closed breaker logs that.
	silentTime = 15 * time.Second
	// quietTime is how long failures are remembered without another one. It is above the default of Park.MaxDelay.
	quietTime = 10 * time.Minute
)

var callsFail = outage.Lines{
	Begins: "All recent calls of the route have failed",
	Lasts:  "All calls of the route still fail",
	Ends:   "A call of the route has succeeded again",
}

var breakerOpen = outage.Lines{
	Begins: "The circuit breaker is open: calls keep failing, so this process makes one a second until one succeeds",
	Lasts:  "The circuit breaker is still open",
	Ends:   "The circuit breaker is closed",
}

// Breaker is the circuit breaker of one route in one process. While it is open, it lets one call a second pass as a trial.
// It opens when the provider counts as down. It also opens after many failed retries, because a replica may get nothing else.
// But retries do not prove an outage, so it reports none then.
// A nil Breaker never opens.
type Breaker struct {
	logger           watermill.LoggerAdapter
	mayOpen          bool
	openLog, failLog outage.Log

	mu          sync.Mutex
	streak      streak
	polledUntil time.Time
	closed      chan struct{} // nil unless the breaker is open
	waiting     map[bool]int  // the deliveries that wait, by whether their event is untried

	nextTrial  time.Time
	triedFirst bool // the next trial prefers an event that has failed before
}

// streak has the failures since the last success.
type streak struct {
	first, all  tally // of first tries, and of all tries that did not ask for a wait
	since, last time.Time
}

// tally counts tries, and their keys up to keysToOpen.
type tally struct {
	keys  []string
	tries int
}

// Failure is a failed call.
type Failure struct {
	Key string
	// Untried means that it was the event's first try.
	Untried bool
	// Pending means that the provider has not refused the call, but has asked for a wait. A healthy provider may do that for long.
	Pending bool
	Err     error
}

// NewBreaker returns a closed breaker. Without mayOpen, it only logs that calls keep failing. The logger should name the route.
func NewBreaker(mayOpen bool, logger watermill.LoggerAdapter) *Breaker {
	return &Breaker{logger: logger, mayOpen: mayOpen, waiting: map[bool]int{}}
}

// Succeeded closes the breaker. untried means that the call was its event's first try.
func (b *Breaker) Succeeded(untried bool) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.streak, b.polledUntil = streak{}, time.Time{}
	if !untried {
		b.polledUntil = time.Now().Add(pollingTime)
	}
	b.failLog.Ended(b.logger, callsFail, nil)
	if b.closed != nil {
		close(b.closed)
		b.closed = nil
		b.openLog.Ended(b.logger, breakerOpen, nil)
	}
}

// Failed notes a failed call.
func (b *Breaker) Failed(f Failure) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if f.Pending && time.Now().Before(b.polledUntil) {
		return
	}
	b.polledUntil = time.Time{}
	if b.mayOpen {
		b.streak.count(f)
	}
	if b.closed == nil && (b.streak.isOutage() || b.streak.isLong()) {
		b.closed, b.nextTrial, b.triedFirst = make(chan struct{}), time.Now().Add(trialGap), false
	}
	if b.streak.isOutage() {
		b.openLog.Failed(b.logger, breakerOpen, f.Err, nil)
	} else if !f.Pending && b.streak.extend() >= silentTime {
		b.failLog.Failed(b.logger, callsFail, f.Err, nil)
	}
}

func (t *tally) add(key string) {
	t.tries++
	if len(t.keys) < keysToOpen && !slices.Contains(t.keys, key) {
		t.keys = append(t.keys, key)
	}
}

func (s *streak) count(f Failure) {
	if f.Untried {
		s.first.add(f.Key)
	}
	if !f.Pending {
		s.all.add(f.Key)
	}
}

func (s *streak) isOutage() bool {
	return len(s.first.keys) >= keysToOpen || len(s.first.keys) > 1 && s.first.tries >= triesToOpen
}

// isLong reports whether so many tries have failed that the breaker opens, even if they were retries.
func (s *streak) isLong() bool { return len(s.all.keys) >= keysToOpen && s.all.tries >= triesToOpen }

// extend notes the time of a failure, and returns for how long calls have failed.
func (s *streak) extend() time.Duration {
	now := time.Now()
	if now.Sub(s.last) > quietTime {
		s.since = now
	}
	s.last = now
	return now.Sub(s.since)
}

// Failing reports whether the provider counts as down, and the breaker has seen a failure lately. A breaker whose events were
// discarded, or have moved to another process, stays open until its next call. That must not keep an alert firing.
func (b *Breaker) Failing() bool { return b != nil && b.openLog.FailedWithin(quietTime) }

func (b *Breaker) isOpen() bool {
	if b == nil {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.closed != nil
}

// wait blocks until the breaker is closed, or has chosen this delivery for a trial. Untried events and others take turns.
// Trials of only one kind could keep it open: some events always fail, and some providers fail each first try.
func (b *Breaker) wait(ctx context.Context, untried bool) (trial bool, err error) {
	if b == nil {
		return false, nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting[untried]++
	defer func() { b.waiting[untried]-- }()
	for b.closed != nil && ctx.Err() == nil {
		closed, left := b.closed, time.Until(b.nextTrial)
		if left <= 0 && (untried != b.triedFirst || b.waiting[!untried] == 0) {
			b.nextTrial, b.triedFirst = time.Now().Add(trialGap), untried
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
