//go:build full

package recovery_test

import (
	"flag"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

var weakFor = flag.Duration("weak-for", time.Minute, "how long a weak provider gets calls at most")

// weakProvider counts its calls. accepts gets the number of a call, and how many calls have been accepted in the current second.
type weakProvider struct {
	accepts func(call, inSecond int) bool

	mu                        sync.Mutex
	calls, accepted, inSecond int
	second                    int64
	last                      time.Time
}

func (p *weakProvider) handle(*message.Message) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls++
	p.last = time.Now()
	if p.last.Unix() != p.second {
		p.second, p.inSecond = p.last.Unix(), 0
	}
	if !p.accepts(p.calls, p.inSecond) {
		return errDown
	}
	p.accepted++
	p.inSecond++
	return nil
}

// Two consumers begin with the same parked events. One has counted rounds, so its pauses only double. Their attempts follow each other
// at once, so that the number of workers does not limit the calls.
func TestAWeakProviderGetsNoStorm(t *testing.T) {
	t.Parallel()
	const attempts = 4 // of a round
	fiveASecond := func(_, inSecond int) bool { return inSecond < 5 }
	for name, c := range map[string]struct {
		events  int
		accepts func(call, inSecond int) bool
	}{
		"five a second":             {5000, fiveASecond},
		"five a second, few events": {300, fiveASecond},
		"every other call":          {5000, func(call, _ int) bool { return call%2 == 0 }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			start := func(park *middleware.Park) (s *service, p *weakProvider, stop func()) {
				s, p = newConsumingService(t, pipeline.Postgres), &weakProvider{accepts: c.accepts}
				s.park("alike", c.events)
				testkit.Exec(t, s.db, "update millrace.inbox set due_at = now() + sequence * interval '225 seconds' / $1::int", c.events)
				config := handlers.ConsumerConfig{Parallelism: 8, Park: park, Retry: &middleware.Retry{InitialInterval: time.Millisecond}}
				return s, p, s.startOwnRouter(config, p.handle)
			}
			began := time.Now()
			doubling, usual, stopDoubling := start(&middleware.Park{MaxRounds: 1000})
			waking, early, stopWaking := start(nil)
			const waiting = "millrace.inbox where state = 'parked'"
			require.Eventually(t, func() bool {
				return time.Since(began) > *weakFor || doubling.count(waiting)+waking.count(waiting) == 0
			}, *weakFor+patience, time.Second)
			stopWaking()
			stopDoubling()
			t.Logf("doubling alone: %d calls for %d events in %s", usual.calls, usual.accepted, usual.last.Sub(began).Round(time.Second))
			t.Logf("early rounds:   %d calls for %d events in %s", early.calls, early.accepted, early.last.Sub(began).Round(time.Second))

			require.Positive(t, early.accepted)
			probeRounds := int(time.Since(began) / time.Second)
			require.LessOrEqual(t, early.calls, usual.calls+attempts*(2*early.accepted+probeRounds), "a success allows two further rounds")
			if c.events == 5000 {
				require.Less(t, perEvent(early)-perEvent(usual), 1.5*attempts, "while rounds fail, a success adds one round, not two")
			}
		})
	}
}

func perEvent(p *weakProvider) float64 { return float64(p.calls) / float64(p.accepted) }
