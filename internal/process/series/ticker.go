package series

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
)

const (
	// idleTimeout is how long a process that freezes during a tick keeps the others from that tick.
	idleTimeout = 10 * time.Second

	// lockTimeout is how long a series whose row or aggregate is locked delays the other series.
	lockTimeout = 2 * time.Second

	// clockTolerance is how far the database's clock may go back without an error. No two instants are closer.
	clockTolerance = time.Minute

	// lookInterval is the longest time between two looks at a row. A process with another schedule may have left an instant there for
	// which nobody ticks, and the series would seem overdue.
	lookInterval = 5 * time.Minute

	// Patience is how long after its next instant a series is overdue. By then, any process that declares it has looked at its row.
	Patience = 2 * lookInterval
)

//go:embed sql/lock.sql
var lockSQL string

// advanceSQL advances a series whose row the transaction has locked.
const advanceSQL = `update {{schema}}.outbox_series set ticked_until = $4, next_at = $5 where topic = $1 and event_type = $2 and key = $3`

// tickSpace is the namespace of the ticks' ids. With another value, a tick that is repeated after a restore would take effect twice.
var tickSpace = uuid.MustParse("6b0f3c1e-52d7-4a39-9c64-0e8a7d21b5f3")

// ticker is a series with what one process knows about it. All times are the database's.
type ticker struct {
	Series

	db     *sql.DB
	schema string

	since  time.Time // this process ticks only for later instants; zero until it has seen the row
	looked time.Time // when it last saw the row
	next   time.Time // its first instant after that
}

// due also reports a clock that went back, because next may then be far too late.
func (t *ticker) due(now time.Time) bool {
	return !now.Before(t.next) || now.Before(t.looked) || now.Sub(t.looked) >= lookInterval
}

// advance publishes the last instant that has passed since the series' last tick, if there is one. It is safe to repeat after any
// error, also if the answer to COMMIT was lost.
func (t *ticker) advance(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	var since, now, next time.Time
	err := postgres.Tx{Idle: idleTimeout, Lock: lockTimeout, Durable: true}.Run(ctx, t.db, func(tx *sql.Tx) error {
		var tickedUntil, expected time.Time
		if err := tx.QueryRowContext(ctx, t.statement(lockSQL), t.Topic, t.Type, t.Key).Scan(&tickedUntil, &expected, &now); err != nil {
			return err
		}
		if tickedUntil.Sub(now) > clockTolerance {
			t.since = time.Time{}
			return fmt.Errorf("the database's clock went back, and the series is silent until %s: if the clock is right now, and you cannot wait, delete its row in outbox_series",
				tickedUntil.UTC().Format(time.RFC3339))
		}

		// A starting process catches up only from the instant that the series expected next. Otherwise a schedule that moves from 03:00
		// to 04:00 at noon would tick a second time that day.
		since = t.since
		starting := since.IsZero()
		if starting {
			since = earlier(now, expected.Add(-time.Nanosecond))
		}
		var last time.Time
		next = t.Next(later(since, tickedUntil))
		for !next.After(now) {
			last, next = next, t.Next(next)
		}
		if !last.IsZero() {
			// The row gets the time and not the instant. So of two schedules, only one catches up.
			tickedUntil = now
			if err := t.publish(event.ContextWithTx(ctx, tx), Tick{Name: t.Name, At: last, Now: now}); err != nil {
				return err
			}
		}
		if starting || !last.IsZero() || expected.Before(now) {
			if _, err := tx.ExecContext(ctx, t.statement(advanceSQL), t.Topic, t.Type, t.Key, tickedUntil.UTC(), next.UTC()); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	t.since, t.looked, t.next = earlier(since, now), now, next
	return nil
}

// publish survives a panic of the user's function, which would otherwise crash every replica at the same instant.
func (t *ticker) publish(ctx context.Context, tick Tick) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("panic: %s", guard.Text(value))
		}
	}()
	return t.Publish(ctx, tick)
}

// EventID returns the id of the tick's event. It includes the tenant, if there is one, because the databases of several tenants can
// send the same series to one topic.
func (t Tick) EventID(tenant string) string {
	name := fmt.Appendf(nil, "%s\x00%s\x00%s\x00%d", t.Topic, t.Type, t.Key, t.At.Unix())
	if tenant != "" {
		name = fmt.Appendf(name, "\x00%s", tenant)
	}
	return uuid.NewSHA1(tickSpace, name).String()
}

func (t *ticker) statement(template string) string { return postgres.Statement(template, t.schema) }

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
