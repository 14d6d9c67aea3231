//go:build gate

package adopt_test

import (
	"context"
	"os"
	"os/exec"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/pipeline"
)

// start runs a component until stop is called or the test ends.
func (s *shop) start(run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(s.t, run(ctx)) })
	stop = func() { cancel(); running.Wait() }
	s.t.Cleanup(stop)
	return stop
}

func (s *shop) relay() (stop func()) {
	config := pipeline.Config{Brokers: s.brokers}
	config.Publisher.Partitioner = kafka.PartitionerSarama
	p, err := pipeline.New(s.db, config, watermill.NopLogger{})
	require.NoError(s.t, err)
	stop = s.start(p.Run)
	s.await("exists (select from millrace.outbox_relay)")
	return stop
}

// killBehind runs the command in a process, and kills it while it waits for a lock that the statement holds.
func (s *shop) killBehind(statement string, args []string) {
	s.t.Helper()
	obstacle := s.begin()
	testkit.Exec(s.t, obstacle, statement)
	pid := testkit.Scan[string](s.t, obstacle, "select pg_backend_pid()")
	cmd := exec.CommandContext(s.t.Context(), os.Args[0], s.arguments(args...)...)
	cmd.Env = append(os.Environ(), asCommand+"=1")
	require.NoError(s.t, cmd.Start())
	s.await("exists (select from pg_stat_activity where " + pid + " = any(pg_blocking_pids(pid)))")
	require.NoError(s.t, cmd.Process.Kill())
	require.ErrorContains(s.t, cmd.Wait(), "killed")
	require.NoError(s.t, obstacle.Rollback())
}
