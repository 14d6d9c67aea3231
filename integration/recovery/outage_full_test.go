//go:build full

package recovery_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/pipeline"
)

func TestTwoReplicasWithDefaultsCatchUpAfterAMinuteOfOutage(t *testing.T) {
	for name, broker := range brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newService(t, broker)
			perSecond := 16
			if s.config.Broker == pipeline.Postgres {
				perSecond = 8 // one process reads a topic
			}
			s.workTime, s.fixedRate = time.Second, true
			for range 2 {
				s.start(handlers.ConsumerConfig{}, s.call())
			}
			s.write(perSecond, 200)
			s.usualBacklog(20 * perSecond)

			repair := s.fail(errDown)
			require.NoError(s.t, backoff.Sleep(s.t.Context(), time.Minute))
			repair()
			s.t.Logf("the provider got %d calls during its outage", s.failures.Load())
			assert.LessOrEqual(s.t, s.failures.Load(), int64(200))
			require.Greater(s.t, s.backlog(), 50*perSecond, "the writer has kept its rate")
			s.awaitRecovery(2*perSecond, 4*time.Minute) // a second's events are always in their calls
			s.assertOrder()
		})
	}
}
