//go:build gate

package inbox

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAProcessWithAClaimSendsHeartbeatsDuringItsShutdown(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	parkDue(t, db, "slow")
	ctx, shutDown := context.WithCancel(t.Context())
	defer shutDown()
	start(ctx, t, s)
	defer testkit.Receive(t, s.messages()).Ack()
	shutDown()
	since := testkit.Scan[time.Time](t, db, "select millrace.clock()")
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, db, "select seen_at > $1 from millrace.inbox_process", since)
	}, time.Minute, 100*time.Millisecond)
}
