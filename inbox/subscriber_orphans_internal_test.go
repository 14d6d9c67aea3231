package inbox

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestOthersGetTimeToReportAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, silence := orphanSearch{polled: time.Now()}, time.Time{}
		pollAfter := func(d time.Duration) bool {
			<-time.After(d)
			return o.due(silence, time.Second)
		}
		require.False(t, pollAfter(time.Second), "nobody is silent")
		silence = time.Now()
		require.False(t, pollAfter(time.Minute))
		for range 6 {
			require.False(t, pollAfter(time.Second))
		}
		require.True(t, pollAfter(time.Second))
	})
}

func TestASearchLeavesItsOwnClaimsAndARowThatWasJustLocked(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	store, err := NewStore(db, Config{})
	require.NoError(t, err)
	s := &subscription{store: store, config: SubscriberConfig{Consumer: "mail"}, topic: "orders", logger: watermill.NopLogger{}}
	s.process = roster.NewProcess(db, DefaultSchema, s.logger)
	s.process.Add(roster.Subscription{Consumer: "mail", Topic: "orders"})
	require.NoError(t, s.process.Declare(t.Context()))
	testkit.Exec(t, db, "update millrace.inbox_process set seen_at = seen_at - interval '1 hour'")
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, claimed_until, claimed_by)
		select 'mail', id, 'parked', 'orders', '', '{}', 'infinity', 'infinity', case id when 'own' then $1::uuid else gen_random_uuid() end
		  from unnest('{own,locked,orphan}'::text[]) id`, s.process.ID())
	due := func() []string {
		return testkit.Column[string](t, db, "select event_id from millrace.inbox where due_at <= millrace.clock() order by 1")
	}
	s.findFirstOrphans(t.Context())
	require.Empty(t, due())
	require.True(t, s.orphans.wanted)

	attempt := testkit.Begin(t, db)
	testkit.Exec(t, attempt, "select from millrace.inbox where event_id = 'locked' for update")
	require.True(t, s.endOrphans(t.Context()))
	require.NoError(t, attempt.Rollback())
	require.False(t, s.endOrphans(t.Context()))
	require.Equal(t, []string{"orphan"}, due())
	require.True(t, s.orphans.wanted)

	require.True(t, s.endOrphans(t.Context()))
	require.Equal(t, []string{"locked", "orphan"}, due())
	require.False(t, s.orphans.wanted)
}
