package ledger_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
)

func TestReplicasMakeOneRunAnInterval(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("a", 3, 2)
	s.relay()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var running sync.WaitGroup
	var schedules []*ledger.Schedule
	for range 3 {
		l, err := ledger.New(s.db, ledger.Config{Connection: s.connection()}, nil)
		require.NoError(t, err)
		schedule := ledger.NewSchedule(l, time.Hour, nil)
		schedules = append(schedules, schedule)
		running.Go(func() { schedule.Run(ctx) })
	}
	require.Eventually(t, func() bool {
		return value[int](s, "select count(*) from millrace.ledger_run where state = 'done'") > 0
	}, soon, tick)
	cancel()
	running.Wait()
	require.Equal(t, 1, value[int](s, "select count(*) from millrace.ledger_run"))
	var runs int64
	for _, schedule := range schedules {
		runs += schedule.Stats().Runs
	}
	require.EqualValues(t, 1, runs)
}

func TestWhatIsGoneInTheNextRunCountsAsRepaired(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	schedule := s.scheduleAfterALoss("payload")
	require.Eventually(t, func() bool { return schedule.Stats().Runs > 0 }, soon, tick)
	stats := schedule.Stats()
	require.True(t, stats.Last.Balanced)
	require.EqualValues(t, 1, stats.Repaired)
	require.Positive(t, stats.RepairSeconds)
}

func TestWhatIsOnlyWrongInAnotherWayIsNotRepaired(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	schedule := s.scheduleAfterALoss(`convert_to('{"another": "payload"}', 'UTF8')`)
	require.Eventually(t, func() bool { return schedule.Stats().Runs > 0 }, soon, tick)
	stats := schedule.Stats()
	require.EqualValues(t, 1, stats.Last.AnomaliesTotal, "%+v", stats.Last.Anomalies)
	require.Equal(t, eventID("a0", 1), stats.Last.Anomalies[0].EventID)
	require.Zero(t, stats.Repaired)
}

// scheduleAfterALoss returns a running schedule whose previous run found an event without its row. It restores the row with the given
// payload. This happens between two runs, because otherwise only part of a run would see the row.
func (s *shop) scheduleAfterALoss(payload string) *ledger.Schedule {
	s.t.Helper()
	s.changes("a", 2, 1)
	s.relay()
	s.exec("create table kept as select * from millrace.outbox where event_id = $1", eventID("a0", 1))
	s.exec("delete from millrace.outbox where event_id = $1", eventID("a0", 1))
	l, err := ledger.New(s.db, ledger.Config{Connection: s.connection()}, nil)
	require.NoError(s.t, err)
	report, err := l.Run(s.t.Context())
	require.NoError(s.t, err)
	require.EqualValues(s.t, 1, report.AnomaliesTotal)
	s.exec(`insert into millrace.outbox (position, event_id, topic, kind, aggregate_type, aggregate_id, aggregate_version, event_type, event_version,
		tenant, partition_key, payload, metadata, created_at, xid) overriding system value
		select position, event_id, topic, kind, aggregate_type, aggregate_id, aggregate_version, event_type, event_version,
		tenant, partition_key, ` + payload + `, metadata, created_at, xid from kept`)
	schedule := ledger.NewSchedule(l, time.Millisecond, nil)
	go schedule.Run(s.t.Context())
	s.t.Cleanup(func() { require.NoError(s.t, schedule.Close()) })
	return schedule
}

// The database's clock was ahead when the newest run began, and has been put right, or a standby with a right one was promoted.
func TestAClockThatWasAheadDelaysNoRun(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("a", 1, 1)
	s.relay()
	l := s.ledger(s.bare())
	_, err := l.Run(t.Context())
	require.NoError(t, err)
	s.exec(`update millrace.ledger_run set watermark = watermark + interval '1 day', created_at = created_at + interval '1 day',
	        report = jsonb_set(report, '{watermark,time}', to_jsonb(watermark + interval '1 day'))`)
	schedule := ledger.NewSchedule(l, time.Millisecond, nil)
	go schedule.Run(t.Context())
	t.Cleanup(func() { require.NoError(t, schedule.Close()) })
	require.Eventually(t, func() bool { return schedule.Stats().Runs > 0 }, soon, tick)
}

func TestAnEventThatWaitsTooLongIsToldOnceAtEachLevel(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	type change struct {
		level  ledger.Level
		oldest time.Duration
	}
	changes := make(chan change, 10)
	watch, err := ledger.NewWatch(s.db, ledger.WatchConfig{
		Interval: tick, AlertAfter: 5 * time.Minute, OverdueAfter: time.Hour,
		OnChange: func(_ context.Context, level ledger.Level, oldest time.Duration) { changes <- change{level, oldest} },
	}, nil)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		watch.Run(ctx)
		close(ended)
	}()
	next := func() change {
		t.Helper()
		return testkit.Await(t, changes, soon, "nothing was told")
	}
	s.change("a", 1)
	s.exec("update millrace.outbox set created_at = created_at - interval '10 minutes'")
	c := next()
	require.Equal(t, ledger.Late, c.level)
	require.Greater(t, c.oldest, 9*time.Minute)
	s.exec("update millrace.outbox set created_at = created_at - interval '1 hour'")
	require.Equal(t, ledger.Overdue, next().level)
	s.relay()
	require.Equal(t, ledger.OnTime, next().level)
	cancel()
	<-ended
	require.Empty(t, changes)
}

func TestAWatchNamesEveryBadField(t *testing.T) {
	err := ledger.WatchConfig{Interval: -1, AlertAfter: 2 * time.Hour, OverdueAfter: time.Hour}.Validate()
	require.ErrorContains(t, err, "Interval")
	require.ErrorContains(t, err, "OverdueAfter")
	require.NoError(t, ledger.WatchConfig{}.Validate())
}

// A refused event and its followers also count as waiting to be published.
func TestAWatchSeesEventsThatAreParked(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"quarantined", "blocked", "retrying"} {
		s := newShop(t, 1)
		s.change("o", 1)
		s.exec(`update millrace.outbox set created_at = created_at - interval '3 hours'`)
		s.exec(`insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, state, blocks, due_at, created_at)
		        select shard, position, event_id, topic, 'k', $1, true, case when $1 = 'retrying' then now() end, created_at from millrace.outbox`, state)
		var overdue atomic.Bool
		w, err := ledger.NewWatch(s.db, ledger.WatchConfig{
			Interval: tick, OnChange: func(_ context.Context, level ledger.Level, _ time.Duration) { overdue.Store(level == ledger.Overdue) },
		}, nil)
		require.NoError(t, err)
		go w.Run(t.Context())
		require.Eventually(t, overdue.Load, soon, tick, state)
		require.NoError(t, w.Close())
	}
}

func TestClosingAScheduleWaitsForItsRunAndAnotherGoesOnWithIt(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("a", 3, 2)
	s.relay()
	entered, leave := make(chan struct{}), make(chan struct{})
	config := s.bare()
	enter := sync.OnceFunc(func() {
		close(entered)
		<-leave
	})
	config.OnProgress = func(ledger.Progress) { enter() }
	schedule := ledger.NewSchedule(s.ledger(config), time.Hour, nil)
	testkit.CloseAtWork(t, schedule, entered, leave)
	require.Equal(t, 1, value[int](s, "select count(*) from millrace.ledger_run where state = 'running' and lease_until is null or lease_until <= clock_timestamp()"))
	require.True(t, s.run(s.bare()).Balanced)
	require.Equal(t, 1, value[int](s, "select count(*) from millrace.ledger_run"))
}

func TestClosingAWatchWaitsForItsHook(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.change("a", 1)
	s.exec("update millrace.outbox set created_at = created_at - interval '10 minutes'")
	entered, leave := make(chan struct{}), make(chan struct{})
	watch, err := ledger.NewWatch(s.db, ledger.WatchConfig{OnChange: func(context.Context, ledger.Level, time.Duration) {
		close(entered)
		<-leave
	}}, nil)
	require.NoError(t, err)
	testkit.CloseAtWork(t, watch, entered, leave)
}
