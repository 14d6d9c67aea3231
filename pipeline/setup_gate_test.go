//go:build gate

package pipeline_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestRunWaitsForARightThatTheRelayNeedsToStart(t *testing.T) {
	t.Parallel()
	for _, granted := range []bool{true, false} {
		s := newEarlyService(t)
		testkit.Exec(t, s.owner, "revoke select on millrace.outbox_shard from "+s.role)
		ended := make(chan error, 1)
		go func() { ended <- s.Run(t.Context()) }()
		require.Eventually(t, func() bool { return s.hasLogged("outbox_shard") }, patience, 5*time.Millisecond)
		s.requireNotReady("--relay " + s.role)
		if granted {
			testkit.Exec(t, s.owner, "grant select on millrace.outbox_shard to "+s.role)
			s.requireWorks(ended)
		}
		require.NoError(t, within(t, "Close", s.Close))
		require.NoError(t, testkit.Await(t, ended, patience, "Run does not return"))
	}
}
