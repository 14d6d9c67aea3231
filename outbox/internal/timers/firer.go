package timers

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/process/nudge"
)

const (
	// minPause keeps the looks apart that changes and busy timers cause.
	minPause = 25 * time.Millisecond
	// busyPause is the longest pause before a busy timer is tried again.
	busyPause = 500 * time.Millisecond
	// failurePause follows an error of the database.
	failurePause = time.Second

	// starving is how long timers are busy before the firer waits for an aggregate. A wait delays other timers, so a wait in
	// vain is not repeated before waitPause has passed.
	starving  = 200 * time.Millisecond
	waitPause = 2 * time.Second
)

// Firer fires due timers. Any number of firers can work on one table.
//
// It sleeps until the next timer that it knows of. It learns of others through Notice, or else within its poll interval.
type Firer struct {
	db     *sql.DB
	schema string
	poll   time.Duration
	logger watermill.LoggerAdapter

	lastID  atomic.Int64
	changed chan struct{}
}

// NewFirer returns a firer that looks at the table at least once in each poll interval.
func NewFirer(db *sql.DB, schema string, poll time.Duration, logger watermill.LoggerAdapter) *Firer {
	return &Firer{db: db, schema: schema, poll: poll, logger: logger, changed: make(chan struct{}, 1)}
}

// Notice takes the last value of the table's sequence, or 0 if that is unknown. Another value than before makes Run look soon.
func (f *Firer) Notice(lastID int64) {
	if lastID == 0 || f.lastID.Swap(lastID) == lastID {
		return
	}
	nudge.Send(f.changed)
}

// RunOnce fires the timers that are due and not busy.
func (f *Firer) RunOnce(ctx context.Context) error {
	if _, _, err := f.pass(ctx); err != nil {
		return fmt.Errorf("fire timers: %w", explain(err))
	}
	return nil
}

// Run fires timers until ctx ends.
func (f *Firer) Run(ctx context.Context) {
	var state firing
	var changedAt, lookedAt time.Time
	timer := time.NewTimer(f.poll)
	defer timer.Stop()
	lookAt := time.Now().Add(f.poll)
	for {
		select {
		case <-ctx.Done():
			return
		case <-f.changed:
			changedAt = time.Now()
			if soon := lookedAt.Add(state.leastPause()); soon.Before(lookAt) {
				lookAt = soon
			}
		case <-timer.C:
			pause := f.look(ctx, &state)
			// A sequence changes before its transaction commits. So the looks continue after a change, further and further apart.
			lookedAt = time.Now()
			lookAt = lookedAt.Add(min(pause, max(lookedAt.Sub(changedAt)/2, state.leastPause())))
		}
		timer.Reset(time.Until(lookAt))
	}
}

// firing is what Run remembers between two looks.
type firing struct {
	busySince time.Time // zero if the last look left no busy timer
	waitAt    time.Time // the earliest time for another wait
	failure   string    // the error of the last look
}

func (s *firing) leastPause() time.Duration {
	if s.failure != "" {
		return failurePause
	}
	return minPause
}

// look fires the due timers and returns the pause until the next look.
func (f *Firer) look(ctx context.Context, state *firing) time.Duration {
	busy, next, err := f.pass(ctx)
	if len(busy) == 0 {
		state.busySince = time.Time{}
	} else if state.busySince.IsZero() {
		state.busySince = time.Now()
	}
	if err == nil && len(busy) > 0 && time.Since(state.busySince) > starving && time.Now().After(state.waitAt) {
		var fired bool
		if fired, err = f.fireAfterWait(ctx, busy, rand.IntN(len(busy))); fired {
			next = time.Now()
		} else {
			state.waitAt = time.Now().Add(waitPause)
		}
	}
	if err != nil {
		if err.Error() != state.failure && ctx.Err() == nil && !outage(err) {
			f.logger.Error("Timers cannot be fired; trying again until they can", explain(err), nil)
		}
		state.failure = err.Error()
		if NotSetUp(err) {
			return f.poll
		}
		return failurePause
	}
	state.failure = ""
	pause := f.poll
	if !next.IsZero() {
		pause = min(pause, time.Until(next))
	}
	if len(busy) > 0 {
		pause = min(pause, max(time.Since(state.busySince)/2, minPause), busyPause)
	}
	return pause
}
