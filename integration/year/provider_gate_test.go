//go:build gate

package year_test

import (
	"maps"
	"sync"
	"time"
)

// outcomesAreKept is a little less than the shortest time for which a history keeps the outcome of a call.
const outcomesAreKept = 29 * day

// provider is the part of the oracle that the consumer mail calls. No process crashes in a year, and no call fails. So of the cases in
// docs/reference/calls.md#when-a-call-repeats, only a lost record may repeat a call.
type provider struct {
	mu       sync.Mutex
	arrived  [][2]string              // event id and idempotency key, since the last check
	keys     map[string]string        // by event id
	recorded map[string]time.Duration // when the shop's database got each event's outcome
	calls    int
}

func (p *provider) call(id, key string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.arrived = append(p.arrived, [2]string{id, key})
}

// check follows each shift, and checks the fourth rule.
func (p *provider) check(now time.Duration) {
	for _, call := range p.arrived {
		id, key := call[0], call[1]
		if at, ok := p.recorded[id]; ok && now-at < outcomesAreKept {
			fail(repeatedCall, "%s was called again after %s", id, now-at)
		}
		if first, ok := p.keys[id]; ok && first != key {
			fail(repeatedCall, "%s was called with another idempotency key", id)
		}
		p.keys[id], p.recorded[id] = key, now
	}
	p.calls, p.arrived = p.calls+len(p.arrived), nil
}

// repeats counts the calls that were not their event's first.
func (p *provider) repeats() int { return p.calls - len(p.keys) }

// backUp returns the function to call when the shop's database is restored to this moment.
func (p *provider) backUp() (restored func()) {
	then := maps.Clone(p.recorded)
	return func() { p.recorded = maps.Clone(then) }
}
