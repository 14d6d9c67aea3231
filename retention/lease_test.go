package retention_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

// provable are n events that may go.
func (r *rig) provable(n int) {
	r.Helper()
	r.written("e", n, 20*day)
	r.sent("%")
	r.consumed("projection", "%", 20*day)
	r.reconciled()
}

func TestNothingGoesWhileAReconciliationRuns(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(5)
	running := r.reconciled()
	lease := func(until string) {
		r.exec(`update millrace.ledger_run set state = 'running', report = null, balanced = null, lease_until = clock_timestamp() + $2::interval where id = $1`, running, until)
	}
	for _, until := range []string{"1 minute", "-59 minutes"} { // it may be resumed
		lease(until)
		result, err := r.cleaner(retention.Config{}).Clean(t.Context())
		require.NoError(t, err)
		require.Equal(t, "a reconciliation is running", result.Stopped)
		require.Zero(t, result.Rows())
	}
	lease("-61 minutes")
	require.EqualValues(t, 5, r.clean(retention.Config{}).Deleted["outbox"])
	require.EqualValues(t, 1, r.count("select count(*) from millrace.ledger_run where id = $1 and state = 'abandoned'", running))
}

// A batch waits for a reconciliation that is starting. It then deletes no rows that the reconciliation needs.
func TestNothingGoesThatAReconciliationBeginsToCountOn(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(5)
	running := r.reconciled()
	begins := testkit.Begin(t, r.db)
	testkit.Exec(t, begins, "select one from millrace.ledger_control for update")
	testkit.Exec(t, begins, `update millrace.ledger_run
		set state = 'running', report = null, balanced = null, lease_until = clock_timestamp() + interval '1 minute' where id = $1`, running)

	cleaner := r.cleaner(retention.Config{LockTimeout: time.Minute})
	ended := make(chan retention.Result, 1)
	go func() {
		result, _ := cleaner.Clean(t.Context()) // what it has stopped for is in the result
		ended <- result
	}()
	require.Eventually(t, func() bool { return r.count(lockWaits) > 0 }, time.Minute, 10*time.Millisecond)
	require.NoError(t, begins.Commit())
	result := <-ended
	require.Equal(t, "a reconciliation is running", result.Stopped)
	require.Zero(t, result.Rows())
}

func TestItStopsForOthersThatWaitForLocks(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(5)
	holder := testkit.Begin(t, r.db)
	testkit.Exec(t, holder, "lock table millrace.inbox_key in exclusive mode")
	waiting, cancel := context.WithCancel(t.Context())
	var waiters sync.WaitGroup
	defer waiters.Wait()
	defer cancel()
	for range 3 {
		waiters.Go(func() {
			_, _ = r.db.ExecContext(waiting, "insert into millrace.inbox_key (consumer, topic, key_hash) values ('c', 't', 'k')") // cancelled
		})
	}
	require.Eventually(t, func() bool { return r.count(lockWaits) >= 3 }, time.Minute, 10*time.Millisecond)
	result, err := r.cleaner(retention.Config{MaxLockWaits: 2}).Clean(t.Context())
	require.NoError(t, err)
	require.Equal(t, "3 transactions wait for locks, more than 2", result.Stopped)
	require.Zero(t, result.Rows())
	require.EqualValues(t, 5, r.clean(retention.Config{MaxLockWaits: 3}).Deleted["outbox"])
}

// A first pass may take hours, and its metric would say "never" meanwhile.
func TestANewCleanerKnowsTheLastSuccessBeforeItsFirstPassEnds(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.clean(retention.Config{})
	r.written("e", 3, 20*day)
	r.sent("%")
	r.reconciled()
	var c *retention.Cleaner
	var during time.Time
	c = r.cleaner(retention.Config{Referenced: func(context.Context, []retention.Event) error {
		during = c.Stats().LastSuccess
		return nil
	}})
	_, err := c.Clean(t.Context())
	require.NoError(t, err)
	require.WithinDuration(t, time.Now(), during, time.Hour)
}

// The caller may close the database after Close, so no pass may still be running.
func TestCloseWaitsForThePassAndGivesTheLeaseBack(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.row("old", "done", 15*day, 1)
	entered, leave := make(chan struct{}), make(chan struct{})
	cleaner := r.cleaner(retention.Config{Committed: func(context.Context, string, string) (map[int32]int64, error) {
		close(entered)
		<-leave
		return nil, nil
	}})
	testkit.CloseAtWork(t, cleaner, entered, leave)
	require.EqualValues(t, 1, r.count("select count(*) from millrace.retention_control where cleaner_id is null"))
}

// Without its row, ledger_control locks nothing and records no deletion.
func TestAPassNamesEmptiedTablesAndDeletesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("old", 3, 400*day)
	r.sent("old%")
	r.reconciled()
	for _, table := range []string{"ledger_control", "retention_control"} {
		r.exec("truncate millrace." + table)
		_, err := r.cleaner(retention.Config{}).Clean(r.Context())
		require.ErrorContains(t, err, table+`: run "millrace migrate up"`)
	}
	require.EqualValues(t, 3, r.count("select count(*) from millrace.outbox"))
}
