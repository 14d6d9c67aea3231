//go:build gate

package calls_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestCallsHoldNoConnection(t *testing.T) {
	const calls = 20
	s := newSystem(t)
	p, entered, answers := slowProvider()
	process := s.start(handlers.ConsumerConfig{Parallelism: calls, Batch: 4, NoCircuitBreaker: true}, p.route())
	for n := range calls {
		process.deliver(fmt.Sprint(n), fmt.Sprint(n))
	}
	for _, answer := range []error{event.RetryAfter(errDown, time.Millisecond), nil} { // first deliveries, then parked events
		for range calls {
			testkit.Receive(t, entered)
		}
		assert.Zero(t, s.count("pg_stat_activity where datname = current_database() and state = 'idle in transaction'"))
		for range calls {
			answers <- answer
		}
	}
	s.await("paid", calls)
	s.await("millrace.inbox_call", 0)
}
