package delivery

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
)

const (
	// NoCrashLimit as SettlerConfig.MaxCrashes turns the count of crashes off.
	NoCrashLimit = -1
	// CrashesAlone is how many of an event's crashes must happen while no other event is handled.
	CrashesAlone = 3

	// aloneWait limits a suspect's wait for other handlers, and aloneTime their wait for the suspect. Without these limits, one
	// handler that never returns would stop all consumers.
	aloneWait = time.Minute
	aloneTime = 5 * time.Minute

	noLimit      = time.Duration(math.MaxInt64)
	wholeProcess = math.MaxInt64
)

// running has a weight of 1 for each admitted delivery and each slice, and of wholeProcess for a suspect that runs alone. It is
// global because a crash ends all routers of a process.
var running = semaphore.NewWeighted(wholeProcess)

// aloneKey marks the context of a suspect that runs alone. A second Settler in its chain would otherwise wait for the first.
type aloneKey struct{}

var errCrashes = errors.New("the event crashes its consumer")

// crashGuard finds events that end the process. It writes a note before a delivery and deletes it afterwards, so a note that remains
// counts a crash. An event with several crashes is a suspect and runs alone, which clears the events that only ran at the same time.
type crashGuard struct {
	limit int         // of an event's crashes
	notes *crashNotes // nil if crashes are not counted
}

// pass is the permission of a delivery to run.
type pass struct {
	weight int64           // of running; a note's watch has the weight instead
	noted  func(err error) // ends the note's watch; nil without a note

	withdrawn bool // the delivery has had a note before a wait
}

// leave ends a pass. err is the result of the delivery.
func (p pass) leave(err error) {
	if p.noted != nil {
		p.noted(err)
	} else if p.weight > 0 {
		running.Release(p.weight)
	}
}

// suspend ends a pass for a wait, during which the event cannot cause a crash. The next admit writes the note again.
func (p *pass) suspend() {
	p.leave(errStopping)
	*p = pass{withdrawn: p.noted != nil}
}

// admit waits while a suspect runs alone, and writes a note if the delivery needs one. A nil guard admits every delivery at once.
func (g *crashGuard) admit(d *Delivery) (pass, error) {
	if g == nil || d.ctx.Value(aloneKey{}) != nil && !d.pass.withdrawn {
		return pass{}, nil
	}
	if !enter(d.ctx, 1, noLimit) {
		return pass{}, errStopping
	}
	if g.notes != nil && d.badName == nil && (d.pass.withdrawn || g.notes.wanted(d.event)) {
		e := d.stored(nil)
		switch g.notes.writeIfWanted(d.ctx, e, g.limit-CrashesAlone, d.pass.withdrawn) {
		case atLimit:
			running.Release(1)
			return g.isolate(d, e)
		case noted:
			return g.watch(d.ctx, e, 1), nil
		case notNoted, duplicate:
		}
	}
	return pass{weight: 1}, nil
}

// enter takes a weight of running. It returns false if the delivery stops or the time is over first.
func enter(ctx context.Context, weight int64, limit time.Duration) bool {
	if running.TryAcquire(weight) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	waiting, stop := untilStopping(ctx, nil)
	defer stop()
	return running.Acquire(waiting, weight) == nil
}

// isolate admits a suspect when no other handler runs, or refuses it if it has reached the limit.
func (g *crashGuard) isolate(d *Delivery, e inbox.Event) (pass, error) {
	result := notNoted
	if enter(d.ctx, wholeProcess, aloneWait) {
		if result, _ = g.notes.write(d.ctx, e, g.limit); result == noted {
			g.notes.logger.Info("Event runs alone, because processes died while they handled it", logFields(e, nil))
			d.ctx = context.WithValue(d.ctx, aloneKey{}, true)
			return g.watch(d.ctx, e, wholeProcess), nil
		}
		running.Release(wholeProcess)
	}
	if result == atLimit {
		cause := fmt.Errorf("%w: %d processes died while they handled it, the last %d with no other event running", errCrashes, g.limit, CrashesAlone)
		return pass{}, &RetryError{Attempts: g.limit, First: cause, Last: cause}
	}
	if stopping(d.ctx) || !enter(d.ctx, 1, noLimit) {
		return pass{}, errStopping
	}
	return g.watch(d.ctx, e, 1), nil // without a note of this process, a crash does not count
}

// watch returns the pass of a delivery that has a note and a weight of running. The note is withdrawn as soon as the subscriber stops,
// because the SIGKILL at the end of a grace period is not the event's fault.
func (g *crashGuard) watch(ctx context.Context, e inbox.Event, weight int64) pass {
	withdraw := sync.OnceFunc(func() { g.notes.withdraw(ctx, e) })
	returned := make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		var tooLong <-chan time.Time
		if weight > 1 {
			tooLong = time.After(aloneTime)
		}
		select {
		case <-returned:
			return
		case <-event.Stopping(ctx):
		case <-ctx.Done():
		case <-tooLong:
		}
		withdraw()
		running.Release(weight - 1)
		weight = 1
	})
	return pass{noted: func(err error) {
		close(returned)
		watching.Wait()
		if errors.Is(err, errStopping) || err != nil && stopping(ctx) { // an interrupted delivery does not disprove the earlier crashes
			withdraw()
		} else {
			g.notes.clear(ctx, e)
		}
		running.Release(weight) // only after the note is gone, or the next suspect's crash would count for this event too
	}}
}
