package outbox

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// refusing is the way to a database on which each connection fails.
type refusing struct {
	err     error
	lastTry time.Time
	longest time.Duration // between two tries
}

func (r *refusing) Connect(context.Context) (driver.Conn, error) {
	if !r.lastTry.IsZero() {
		r.longest = max(r.longest, time.Since(r.lastTry))
	}
	r.lastTry = time.Now()
	return nil, r.err
}

func (*refusing) Driver() driver.Driver { return nil }

func TestARelayPausesBrieflyOnlyWhileTheDatabaseIsUnreachable(t *testing.T) {
	const outage, failures = time.Minute, 10
	duringOutage := func() <-chan struct{} {
		over := make(chan struct{})
		time.AfterFunc(outage, func() { close(over) })
		return over
	}
	// Each function returns the longest pause at one place.
	places := map[string]func(t *testing.T, s *Subscriber, way *refusing) time.Duration{
		"before the start": func(t *testing.T, s *Subscriber, way *refusing) time.Duration {
			s.awaitStart(t.Context(), duringOutage(), way.err)
			return way.longest
		},
		"between sessions": func(_ *testing.T, s *Subscriber, way *refusing) time.Duration {
			s.relay(duringOutage(), nil)
			return way.longest
		},
		"between statements": func(_ *testing.T, s *Subscriber, way *refusing) time.Duration {
			read := statementState{failures: failures}
			read.backOff(&s.config, way.err)
			return time.Until(read.at)
		},
		"between appends to the log": func(t *testing.T, s *Subscriber, way *refusing) time.Duration {
			s.toLog = true
			return pauseAfterFailedSends(t, s.newEngine(-1), way.err, failures)
		},
	}
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	const shortest, brief, longest = 5 * time.Second, 2 * time.Second, 10 * time.Second
	for cause, c := range map[string]struct {
		err         error
		least, most time.Duration
	}{
		"unreachable": {refused, brief / 2, brief},
		"full":        {&pgconn.PgError{Code: postgres.TooManyConnections}, shortest, longest},
	} {
		for place, longestPause := range places {
			t.Run(cause+", "+place, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					way := &refusing{err: c.err}
					db := sql.OpenDB(way)
					defer db.Close()
					s, err := NewSubscriber(db, SubscriberConfig{}, nil)
					require.NoError(t, err)
					pause := longestPause(t, s, way)
					require.GreaterOrEqual(t, pause, c.least)
					require.LessOrEqual(t, pause, c.most)
				})
			})
		}
	}
	t.Run("an unreachable Kafka", func(t *testing.T) {
		s := &Subscriber{}
		s.config.setDefaults()
		require.GreaterOrEqual(t, pauseAfterFailedSends(t, s.newEngine(-1), refused, failures), shortest)
	})
}

// pauseAfterFailedSends fails one event that many times, and returns the last pause.
func pauseAfterFailedSends(t *testing.T, e *engine.Engine, err error, failures int) (pause time.Duration) {
	e.Adopt(engine.Claimed{Snapshot: "1:1:"})
	plan, ok := e.PlanRead()
	require.True(t, ok)
	item := &engine.Item{EventID: "1", Topic: "orders", Position: 1}
	e.Take(plan, engine.ReadResult{Snapshot: "2:2:", Items: []*engine.Item{item}})
	now := time.Now()
	for range failures {
		b := e.NextBatch(now)
		b.Report(0, event.Receipt{}, err)
		require.ErrorIs(t, e.BatchEnded(b, now), err)
		pause = e.WakeAt().Sub(now)
		now = now.Add(pause)
	}
	return pause
}

func TestTheBriefPauseStaysWithinTheConfiguredBackoff(t *testing.T) {
	unreachable := &pgconn.PgError{Code: postgres.CannotConnectNow}
	patient := SubscriberConfig{MinBackoff: 5 * time.Second, MaxBackoff: time.Minute}
	require.Equal(t, patient.MinBackoff, patient.maxBackoffAfter(unreachable))
	eager := SubscriberConfig{MinBackoff: time.Millisecond, MaxBackoff: time.Second}
	require.Equal(t, eager.MaxBackoff, eager.maxBackoffAfter(unreachable))
}
