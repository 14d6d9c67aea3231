package consumer_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/activity"
)

const limit = 30 * time.Second

// idleDriver gives connections that nobody uses. The tests need only the pool of database/sql.
type idleDriver struct {
	driver.Connector
	driver.Conn
}

func (d idleDriver) Connect(context.Context) (driver.Conn, error) { return d, nil }
func (idleDriver) Close() error                                   { return nil }

type rig struct {
	*activity.Consumer
	monitor *activity.Monitor
	db      *sql.DB
	log     *watermill.CaptureLoggerAdapter
}

// monitored runs a test in simulated time.
func monitored(t *testing.T, test func(*testing.T, rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := rig{db: sql.OpenDB(idleDriver{}), log: watermill.NewCaptureLogger()}
		defer r.db.Close()
		r.monitor = activity.NewMonitor(r.db, r.log)
		r.Consumer = r.monitor.Consumer("mail")
		go r.monitor.Run(t.Context())
		test(t, r)
	})
}

func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func record(id string, partition int32) activity.Event {
	return activity.Event{ID: id, Topic: "orders", Partition: partition}
}

func parked(id string) activity.Event {
	return activity.Event{ID: id, Topic: "orders", Parked: true}
}

func (r rig) stalled(partition int32) time.Duration {
	return time.Since(r.BusyUntil("orders", partition))
}
func (r rig) standing() time.Duration { return time.Since(r.ParkedBusyUntil("orders")) }

func TestAStallBeginsAtTheTimeLimit(t *testing.T) {
	monitored(t, func(t *testing.T, r rig) {
		hung := r.Run(record("hung", 0), limit)
		hung.Enter()
		pass(limit)
		require.Zero(t, r.stalled(0)+r.stalled(1)+r.standing())
		require.Empty(t, r.log.Captured())

		r.Call(record("slow", 1), limit)
		pass(20 * time.Second)
		require.Equal(t, 20*time.Second, r.stalled(0))
		require.Zero(t, r.stalled(1))
		require.Equal(t, 1, r.Stats().Overdue)
		hung.End()
		require.Zero(t, r.Stats().Overdue)

		pass(time.Hour)
		lines := r.log.Captured()[watermill.ErrorLogLevel]
		require.Len(t, lines, 2)
		require.Equal(t, []any{"hung", "slow"}, []any{lines[0].Fields["event_id"], lines[1].Fields["event_id"]})
	})
}

func TestOnlyARunningHandlerIsOverdue(t *testing.T) {
	monitored(t, func(t *testing.T, r rig) {
		attempt := r.Run(record("in a batch", 0), limit)
		pass(time.Hour)
		attempt.Enter()
		pass(limit)
		require.Zero(t, r.stalled(0))
		attempt.Leave()
		pass(time.Hour)
		require.Zero(t, r.Stats().Overdue)
		require.Empty(t, r.log.Captured())
	})
}

func TestAWaitAtTheGateIsNoStandstill(t *testing.T) {
	monitored(t, func(t *testing.T, r rig) {
		wait := r.Wait(record("a", 0))
		pass(time.Hour)
		require.Zero(t, r.stalled(0)+r.stalled(1)+r.standing())
		require.Empty(t, r.log.Captured())
		wait.End()
		pass(time.Minute)
		require.Equal(t, time.Minute, r.stalled(0))
	})
}

func TestQuickOrHinderedAttemptsHideNoStall(t *testing.T) {
	monitored(t, func(t *testing.T, r rig) {
		first := r.Run(record("locked", 0), limit)
		pass(limit)
		first.EndAttempt(true)
		r.Run(record("next key", 0), limit)
		r.Run(record("quick", 0), limit).End()
		r.Run(record("locked", 0), limit)
		pass(limit)
		r.Run(record("quick", 0), limit).End()
		require.Equal(t, 2*limit, r.stalled(0))
	})
}

func TestParkedEventsStandBehindAHungOneUnlessOthersMove(t *testing.T) {
	monitored(t, func(t *testing.T, r rig) {
		r.Run(parked("hung"), limit).Enter()
		r.Wait(record("first delivery", 0))
		pass(limit + time.Minute)
		require.Equal(t, time.Minute, r.standing())
		require.Zero(t, r.stalled(0))
		r.Run(parked("quick"), limit).End()
		require.Zero(t, r.standing())
	})
}

func TestASpanAllocatesNothing(t *testing.T) {
	c := activity.NewMonitor(nil, nil).Consumer("mail")
	require.Zero(t, testing.AllocsPerRun(10, func() { c.Run(record("a", 0), limit).End() }))
}

func TestAPoolIsUsedUpOnlyIfCallersWaitLong(t *testing.T) {
	for name, c := range map[string]struct {
		callers int
		hold    time.Duration
		usedUp  bool
	}{
		"full, and nobody waits": {2, time.Minute, false},
		"short waits":            {4, 7 * time.Millisecond, false},
		"long waits":             {20, 70 * time.Millisecond, true},
		"no wait ends":           {3, time.Minute, true},
	} {
		t.Run(name, func(t *testing.T) {
			monitored(t, func(t *testing.T, r rig) {
				r.db.SetMaxOpenConns(2)
				r.Run(record("a", 0), time.Hour)
				ctx, stop := context.WithCancel(t.Context())
				for range c.callers {
					go func() {
						for conn, err := r.db.Conn(ctx); err == nil; conn, err = r.db.Conn(ctx) {
							<-time.After(c.hold)
							conn.Close()
						}
					}()
				}
				pass(10 * time.Second)
				usedUp, lines := r.monitor.PoolUsedUp(), r.log.Captured()[watermill.ErrorLogLevel]
				stop()
				pass(2 * time.Minute)
				require.Equal(t, c.usedUp, usedUp)
				require.False(t, r.monitor.PoolUsedUp())
				if c.usedUp {
					require.Len(t, lines, 1)
					require.Regexp(t, `^mail: 1 for up to \ds$`, lines[0].Fields["running_attempts"])
				}
			})
		})
	}
}

func TestOnlyTheUsersCodeRunsLong(t *testing.T) {
	monitored(t, func(t *testing.T, r rig) {
		r.Wait(record("throttled", 0))
		r.Call(parked("retried"), limit)
		attempt, call := r.Run(record("waits for the pool", 0), limit), r.Call(record("quick", 0), limit)
		pass(4900 * time.Millisecond)
		call.End()
		pass(10 * time.Second)
		require.Zero(t, r.LongUntil("orders"))

		attempt.Enter()
		pass(5 * time.Second)
		require.Zero(t, time.Since(r.LongUntil("orders")))
		require.Zero(t, r.LongUntil("invoices"))
		attempt.End()
		pass(time.Second)
		require.Equal(t, time.Second, time.Since(r.LongUntil("orders")))
	})
}

func TestASlowHandlerExcusesNoEventThatKeepsFailing(t *testing.T) {
	for name, fail := range map[string]func(rig){
		"in its handler":  func(r rig) { r.nack(record("bad", 0)) },
		"in the database": func(r rig) { r.Run(record("bad", 0), limit).EndAttempt(true) },
		"in a middleware": func(r rig) { r.Nacked(record("bad", 0)) },
	} {
		t.Run(name, func(t *testing.T) {
			monitored(t, func(t *testing.T, r rig) {
				r.Run(record("another partition", 1), time.Hour)
				r.Run(record("another key", 0), time.Hour)
				for range 60 {
					fail(r)
					pass(time.Second)
				}
				require.Equal(t, time.Minute, r.stalled(0))
				require.Zero(t, r.stalled(1)+r.stalled(2)+r.standing())

				pass(activity.MaxStandstill)
				require.Zero(t, r.stalled(0), "an event that gets no turn really waits")
				fail(r)
				r.Run(record("bad", 0), limit).End()
				require.Zero(t, r.stalled(0))
			})
		})
	}
}

func TestANackMakesNoStallOfAnotherPartitionsSlowHandler(t *testing.T) {
	monitored(t, func(t *testing.T, r rig) {
		r.nack(record("bad", 0))
		r.Run(record("slow", 1), limit)
		pass(limit)
		require.Zero(t, r.stalled(1))
	})
}

func (r rig) nack(e activity.Event) {
	attempt := r.Run(e, limit)
	attempt.Nack()
	attempt.EndAttempt(true)
}
