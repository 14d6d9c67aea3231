package middleware

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/pause"
)

// NoCrashLimit turns DeadLetter.MaxCrashes off. Zero would select the default.
const NoCrashLimit = -1

const (
	// crashesAlone is how many of an event's crashes must happen while no other event is handled.
	crashesAlone = 3
	// aloneWait limits a suspect's wait for other handlers, and aloneTime their wait for the suspect. Without these limits, one
	// handler that never returns would stop all consumers.
	aloneWait = time.Minute
	aloneTime = 5 * time.Minute

	noLimit = time.Duration(math.MaxInt64)
)

// aloneKey marks the context of a suspect that runs alone. A second DeadLetter in its chain would otherwise wait for the first.
type aloneKey struct{}

var errCrashes = errors.New("the event crashes its consumer")

// crashGuard finds events that end the process. It writes a note before a delivery and deletes it afterwards, so a note that remains
// counts a crash. An event with several crashes is a suspect and runs alone, which clears the events that only ran at the same time.
type crashGuard struct {
	config DeadLetter
	store  *inbox.Store
	notes  *crashNotes // nil if crashes are not counted
}

func newCrashGuard(d DeadLetter, store *inbox.Store) *crashGuard {
	g := &crashGuard{config: d, store: store}
	if store != nil && d.MaxCrashes != NoCrashLimit {
		g.notes = newCrashNotes(d)
	}
	return g
}

func (g *crashGuard) middleware(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if msg.Context().Value(aloneKey{}) != nil {
			return h(msg)
		}
		if !enter(msg.Context(), 1, noLimit) {
			return nil, errStopping
		}
		if g.notes != nil && g.notes.wanted(msg.Context()) {
			e, result := g.note(msg)
			if result == atLimit {
				pause.Running.Release(1)
				return g.isolate(h, msg, e)
			}
			if result == noted {
				return g.watch(h, msg, e, 1)
			}
		}
		defer pause.Running.Release(1)
		return h(msg)
	}
}

// enter takes a weight of pause.Running. It returns false if the delivery stops or the time is over first.
func enter(ctx context.Context, weight int64, limit time.Duration) bool {
	if pause.Running.TryAcquire(weight) {
		return true
	}
	var watching sync.WaitGroup
	defer watching.Wait()
	waiting, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	watching.Go(func() {
		select {
		case <-event.Stopping(waiting):
			cancel()
		case <-waiting.Done():
		}
	})
	return pause.Running.Acquire(waiting, weight) == nil
}

func stopping(ctx context.Context) bool {
	select {
	case <-event.Stopping(ctx):
		return true
	default:
		return ctx.Err() != nil
	}
}

// note writes a note for a delivery that runs together with others.
func (g *crashGuard) note(msg *message.Message) (inbox.Event, noteResult) {
	e, err := incoming(msg, g.config.Consumer)
	if err != nil { // Dedup and bury report the error
		return e, notNoted
	}
	e.ID = buryID(e, msg.UUID, nil)
	return e, g.notes.writeIfWanted(msg.Context(), e, g.config.MaxCrashes-crashesAlone)
}

// isolate handles a suspect while no other handler runs, or makes it a dead letter if it has reached MaxCrashes.
func (g *crashGuard) isolate(h message.HandlerFunc, msg *message.Message, e inbox.Event) ([]*message.Message, error) {
	ctx := msg.Context()
	result := notNoted
	if enter(ctx, pause.WholeProcess, aloneWait) {
		if result, _ = g.notes.write(ctx, e, g.config.MaxCrashes); result == noted {
			g.config.Logger.Info("Event runs alone, because processes died while they handled it", logFields(e, nil))
			msg.SetContext(context.WithValue(ctx, aloneKey{}, true))
			defer msg.SetContext(ctx)
			return g.watch(h, msg, e, pause.WholeProcess)
		}
		pause.Running.Release(pause.WholeProcess)
	}
	if result == atLimit {
		return nil, g.bury(msg, e)
	}
	if stopping(ctx) || !enter(ctx, 1, noLimit) {
		return nil, errStopping
	}
	return g.watch(h, msg, e, 1) // without a note of this process, a crash does not count
}

func (g *crashGuard) bury(msg *message.Message, e inbox.Event) error {
	crashes := g.config.MaxCrashes
	cause := fmt.Errorf("%w: %d processes died while they handled it, the last %d with no other event running",
		errCrashes, crashes, crashesAlone)
	keepOtherHeaders(msg)
	if err := g.config.bury(g.store, msg, &RetryError{Attempts: crashes, First: cause, Last: cause}); err != nil {
		return errors.Join(cause, err)
	}
	g.notes.clear(msg.Context(), e)
	return nil
}

// watch handles a delivery that has a note, and releases its weight of pause.Running. The note is withdrawn as soon as the subscriber stops,
// because the SIGKILL at the end of a grace period is not the event's fault.
func (g *crashGuard) watch(h message.HandlerFunc, msg *message.Message, e inbox.Event, weight int64) (produced []*message.Message, err error) {
	ctx := msg.Context()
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
		pause.Running.Release(weight - 1)
		weight = 1
	})
	defer func() {
		close(returned)
		watching.Wait()
		if err != nil && stopping(ctx) { // an interrupted delivery does not disprove the earlier crashes
			withdraw()
		} else {
			g.notes.clear(ctx, e)
		}
		pause.Running.Release(weight) // only after the note is gone, or the next suspect's crash would count for this event too
	}()
	return h(msg)
}
