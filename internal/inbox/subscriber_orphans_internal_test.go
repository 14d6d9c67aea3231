package inbox

import (
	"context"
	"database/sql"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestOthersGetTimeToReportAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, silence := orphanSearch{polled: time.Now()}, time.Time{}
		pollAfter := func(d time.Duration) bool {
			<-time.After(d)
			return o.shouldSearch(silence, time.Second)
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
	s, db := newSubscription(t)
	testkit.Exec(t, db, "update millrace.inbox_process set seen_at = seen_at - interval '1 hour'")
	parkClaimed(t, db, "own", "locked", "orphan")
	alter(t, db, "own", "claimed_by = $1", s.process.ID())
	s.orphans.findFirstOrphans(t.Context())
	require.Empty(t, dueIDs(t, db))
	require.True(t, s.orphans.wanted)

	attempt := testkit.Begin(t, db)
	testkit.Exec(t, attempt, "select from millrace.inbox where event_id = 'locked' for update")
	require.True(t, s.orphans.endOrphans(t.Context()))
	require.NoError(t, attempt.Rollback())
	require.False(t, s.orphans.endOrphans(t.Context()))
	require.Equal(t, []string{"orphan"}, dueIDs(t, db))
	require.True(t, s.orphans.wanted)

	require.True(t, s.orphans.endOrphans(t.Context()))
	require.Equal(t, []string{"locked", "orphan"}, dueIDs(t, db))
	require.False(t, s.orphans.wanted)
}

func TestEachNewSilenceStartsOneSearchAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, silence := orphanSearch{polled: time.Now()}, time.Now()
		<-time.After(time.Minute + time.Second)
		require.True(t, o.shouldSearch(silence, time.Minute), "neither a long interval nor a slight delay is an outage")
		o.wanted = false // the search has left no orphan
		require.False(t, o.shouldSearch(silence, time.Minute))
		require.True(t, o.shouldSearch(silence.Add(time.Second), time.Minute))
	})
}

// heartbeat declares the process that has claimed an event.
func heartbeat(t *testing.T, db *sql.DB, id, consumer, topic string, age time.Duration) {
	t.Helper()
	testkit.Exec(t, db, `insert into millrace.inbox_process (consumer, topic, process, name, types, others, seen_at)
		select $2, $3, claimed_by, 'other', '{}', true, millrace.clock() - $4::bigint * interval '1 millisecond'
		  from millrace.inbox where event_id = $1`, id, consumer, topic, age.Milliseconds())
}

func TestASearchEndsOnlyTheOpenClaimsOfSilentProcesses(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	testkit.Exec(t, db, "create or replace function millrace.clock() returns timestamptz language sql as $$select timestamptz '2020-01-02'$$")
	parkClaimed(t, db, "alive", "silent", "left the consumer", "left the topic", "backoff", "undeclared", "expired", "other topic", "other consumer")
	heartbeat(t, db, "alive", "mail", "orders", roster.Silence)
	heartbeat(t, db, "silent", "mail", "orders", roster.Silence+time.Millisecond)
	heartbeat(t, db, "left the consumer", "books", "orders", 0)
	heartbeat(t, db, "left the topic", "mail", "refunds", 0)
	alter(t, db, "backoff", "due_at = '2020-01-03'")
	alter(t, db, "undeclared", "claimed_by = null")
	alter(t, db, "expired", "due_at = '2020-01-01', claimed_until = '2020-01-01'")
	alter(t, db, "other topic", "topic = 'refunds'")
	alter(t, db, "other consumer", "consumer = 'books', event_id = 'silent'")

	require.True(t, s.orphans.endOrphans(t.Context()))
	require.Equal(t, []string{"left the consumer", "left the topic", "silent"},
		testkit.Column[string](t, db, "select event_id from millrace.inbox where due_at = millrace.clock() order by 1"))
}

func TestASearchLeavesAClaimThatChangesWhileItRuns(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	parkClaimed(t, db, "failed")
	// The search reads the clock after it has taken its snapshot, and before it locks a row.
	testkit.Exec(t, db, `create or replace function millrace.clock() returns timestamptz language sql as $$
		select pg_advisory_xact_lock_shared(1); select clock_timestamp() $$`)
	attempt := testkit.Begin(t, db)
	testkit.Exec(t, attempt, "select pg_advisory_xact_lock(1); update millrace.inbox set due_at = now() + interval '1 hour'")
	ended := make(chan bool, 1)
	go func() { ended <- s.orphans.endOrphans(t.Context()) }()
	testkit.AwaitLocks(t, db, 1)
	require.NoError(t, attempt.Commit())
	require.False(t, testkit.Receive(t, ended))
	require.Empty(t, dueIDs(t, db), "the backoff stays")
}

func TestAnUndeclaredProcessEndsNoClaim(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	parkClaimed(t, db, "orphan")
	for _, process := range []*roster.Process{nil, roster.NewProcess(db, postgres.DefaultSchema, s.logger)} {
		s.process = process
		require.False(t, s.orphans.endOrphans(t.Context()))
	}
}

func TestAFailedSearchIsRepeatedAfterAPause(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	withoutInbox(t, db, func() { s.orphans.findFirstOrphans(t.Context()) })
	require.True(t, s.orphans.wanted)

	parkClaimed(t, db, "locked", "orphan")
	s.orphans = orphanSearch{setup: s.setup, locked: []string{"locked"}}
	began := time.Now()
	withoutInbox(t, db, func() { require.False(t, s.orphans.endOrphans(t.Context())) })
	require.True(t, s.orphans.wanted)
	require.GreaterOrEqual(t, s.orphans.notBefore.Sub(began), searchPause)
	require.True(t, s.orphans.endOrphans(t.Context()))
	require.Equal(t, []string{"orphan"}, dueIDs(t, db), "the row that was locked still gets its time")
}

func TestAPollReleasesTheClaimsOfEachProcessThatFallsSilent(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	testkit.Exec(t, db, "update millrace.inbox_process set seen_at = 'infinity'")
	s.orphans.polled = time.Now()
	own := source{"mail", "orders"}
	for _, id := range []string{"first", "second"} {
		parkClaimed(t, db, id)
		heartbeat(t, db, id, "mail", "orders", time.Hour)
		require.Eventually(t, func() bool { // on a busy machine, a poll can time out
			assert.True(t, s.poll(t.Context(), &poller{epoch: time.Now(), sources: []source{own}}, own), "a claim follows at once")
			return len(dueIDs(t, db)) == 1
		}, time.Minute, 25*time.Millisecond)
		testkit.Exec(t, db, "delete from millrace.inbox")
	}
}

func TestASubscriptionPlansASearchForTheOrphansThatItFindsAtItsStart(t *testing.T) {
	t.Parallel()
	s, db := newSubscription(t)
	parkClaimed(t, db, "orphan")
	parkDue(t, db, "due")
	ctx, shutDown := context.WithCancel(t.Context())
	defer shutDown()
	began := time.Now()
	ended := start(ctx, t, s)
	testkit.Receive(t, s.messages()).Ack()
	shutDown()
	testkit.Await(t, ended, time.Minute, "the subscription does not end")
	require.True(t, s.orphans.wanted)
	require.GreaterOrEqual(t, s.orphans.notBefore.Sub(began), reportTime, "an outage may just have ended")
}

func TestOnlyAProcessWithAClaimKeepsTryingExtraHeartbeats(t *testing.T) {
	db, err := sql.Open("postgres", "")
	require.NoError(t, err)
	require.NoError(t, db.Close()) // so each try fails, and is logged
	synctest.Test(t, func(t *testing.T) {
		log := watermill.NewCaptureLogger()
		s := &setup{life: lifetime{statements: t.Context()}, logger: log, process: roster.NewProcess(db, postgres.DefaultSchema, log)}
		s.process.Add(roster.Entry{Consumer: "mail", Topic: "orders"})
		var inProgress working
		defer sendHeartbeats(s, &inProgress)()
		tries := func() int {
			<-time.After(roster.Silence)
			synctest.Wait()
			return len(log.Captured()[watermill.DebugLogLevel])
		}
		require.Zero(t, tries())
		inProgress.add("slow")
		require.Greater(t, tries(), 3)
	})
}
