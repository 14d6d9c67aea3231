//go:build gate

package browser_test

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAReplayWhoseEventsFailAgainIsNoSuccessAndNoBadDeploy(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	for n := range 11 {
		s.place(strconv.Itoa(n), "Euro")
	}
	s.await(11, "millrace.inbox where state = 'dead'")
	s.open("/operator/")
	s.see(".verdict h2", "is failing")
	replayer, err := inbox.NewReplayer(s.db, inbox.ReplayerConfig{}, nil)
	require.NoError(t, err)
	go replayer.Run(t.Context())
	t.Cleanup(func() { require.NoError(t, replayer.Close()) })

	s.open("/operator/dlq-replay")
	s.confirm("perhaps it works now")
	s.await(1, "millrace.replay where state = 'done'")
	for _, path := range []string{"replay?id=" + testkit.Scan[string](t, s.db, "select id from millrace.replay"), "jobs", "failures"} {
		s.open("/operator/" + path)
		s.see(".state.bad", "^11 failed again$")
		require.False(t, s.page.MustHas(".state.good"), path)
	}
	s.open("/operator/")
	s.see(".verdict h2", "^11 dead letters")
	require.False(t, s.page.MustHas("[href*=consumer-pause]"))
}
