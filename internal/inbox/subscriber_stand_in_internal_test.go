package inbox

import (
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
)

// newBystander returns a subscription whose process does not read the topic. look returns what its next look at the parked events decides.
func newBystander(t *testing.T) (s *parkedSubscription, db *sql.DB, look func() bool) {
	t.Helper()
	s, db = newSubscription(t)
	s.permit = transport.NewTopicPermit()
	return s, db, func() bool {
		s.standIn.looked = time.Time{}
		return s.standIn.mayClaim(t.Context())
	}
}

func TestAProcessStandsInForParkedEventsThatStandStill(t *testing.T) {
	t.Parallel()
	s, db, look := newBystander(t)
	parkDue(t, db, "due")
	parkClaimed(t, db, "own", "backoff", "other topic") // none of these shows a reader at work
	alter(t, db, "own", "claimed_by = $1", s.process.ID())
	alter(t, db, "backoff", "claimed_until = now()")
	alter(t, db, "other topic", "topic = 'refunds'")
	for range standInLooks {
		require.False(t, look())
		require.False(t, s.standIn.mayClaim(t.Context()), "a poll is no look")
	}
	require.True(t, look())
	require.True(t, s.standIn.mayClaim(t.Context()), "between two looks")
	alter(t, db, "due", "due_at = now()")
	require.True(t, look(), "its own progress does not stop it")
}

func TestNoProcessStandsInWhileAReaderMayBeAtWork(t *testing.T) {
	t.Parallel()
	_, db, look := newBystander(t)
	for range standInLooks + 1 {
		require.False(t, look(), "no event is due")
	}
	parkDue(t, db, "due")
	for range standInLooks + 1 {
		alter(t, db, "due", "due_at = now()")
		require.False(t, look(), "the events move")
	}
	parkClaimed(t, db, "slow")
	for range standInLooks + 1 {
		require.False(t, look(), "another process has a claim")
	}
}

func TestAStandInStepsBack(t *testing.T) {
	t.Parallel()
	s, db, look := newBystander(t)
	s.permit.StandIn(true)
	s.fill(t.Context())
	require.False(t, look(), "it has caught up")

	s.permit.StandIn(true)
	withoutInbox(t, db, func() { require.False(t, look(), "it cannot see the others") })

	s.permit.StandIn(true)
	parkClaimed(t, db, "slow")
	require.False(t, look(), "another process has a claim")
}

func TestANewReaderClaimsWithoutWaitingForAPoll(t *testing.T) {
	t.Parallel()
	s, db, _ := newBystander(t)
	parkDue(t, db, "due")
	parkClaimed(t, db, "slow")
	s.permit.StandIn(true) // until its first look
	start(t.Context(), t, s)
	require.Eventually(t, func() bool { return !s.permit.State().StandsIn }, time.Minute, 5*time.Millisecond)
	require.Equal(t, []string{"due"}, dueIDs(t, db))
	s.permit.Enter()
	testkit.Receive(t, s.messages()).Ack()
}
