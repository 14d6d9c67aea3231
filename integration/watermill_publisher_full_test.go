//go:build full

package integration_test

import (
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestParallelKeysKeepTheirOrderThroughABrokersRestart(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 3)
	broker := testkit.StartKafka(t)
	s.brokers = broker.Brokers()
	s.topic = testkit.TopicOn(t, s.brokers, 3)
	s.versions(200, 10)
	var acknowledged counter
	kill := sync.OnceValue(func() error { return syscall.Kill(broker.PID(), syscall.SIGKILL) })
	f := s.parallelRelay(func(string) {
		if acknowledged.add("") >= 700 {
			_ = kill() // checked below
		}
	})
	s.await(func() bool { return f.Stats().Failed > 10 }) // five failures park a refused event
	require.NoError(t, kill())
	require.Zero(t, f.Stats().Parked, "an outage parks nothing")
	testkit.RestartKafka(t, broker)
	s.awaitAllInOrder()
}
