package delivery

// An event without a route takes the ordinary way up to its handler's place. There it is recorded as skipped, in the transaction of
// its inbox row. But if another live process of the consumer has a route, that transaction rolls back, and the event is parked for
// that process. So duplicates, blocked keys, batches and claims need no second set of rules.
//
// An event that a handler has attempted is never skipped, because that would delete its payload and its errors. It becomes a dead letter.
// The record of a call proves an attempt too, even if the event has moved here before its first delivery could write an inbox row.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery/gather"
)

const (
	readRoleSQL = "select current_setting('role')"
	setRoleSQL  = "select set_config('role', $1::text, true)"
)

// routedElsewhere is the error that rolls a skip back. It lists the events that another process has a route for.
type routedElsewhere []roster.Unrouted

func (routedElsewhere) Error() string {
	return "another process of the consumer has a route for the event's type"
}

// Declare makes the routes record their skips, and leave events to other processes of the consumer. Call it before the first delivery.
func (r *Routes) Declare(consumer string, process *roster.Process) {
	r.consumer, r.process, r.gatherer = consumer, process, gather.New(r.insertSkips)
}

// skip records that events are skipped, or returns routedElsewhere or routeRemoved. A process that could not declare itself
// records nothing. ownSteps are the calls that middleware has made in this attempt.
func (r *Routes) skip(ctx context.Context, tx *sql.Tx, ownSteps []string, events ...roster.Unrouted) error {
	if events = r.unrecorded(ctx, events); len(events) == 0 {
		return nil
	}
	own, declared, err := r.process.Declared(ctx, r.consumer, r.topic)
	var kept []roster.Unrouted
	if declared {
		kept, err = r.process.Skip(ctx, tx, own, events, ownSteps)
	}
	switch {
	case err != nil:
		return failure.Infrastructure("record a skip", err)
	case len(kept) == 1 && kept[0].Attempted:
		return routeRemoved(kept[0].Type)
	case len(kept) > 0: // a slice leaves each of them to a delivery of its own
		return routedElsewhere(kept)
	}
	for _, e := range events {
		if e.Attempted {
			return routeRemoved(e.Type)
		}
		r.logSkipped(e.Type)
	}
	return nil
}

// routeRemoved is the error of an event that a handler has attempted, and that has no route now.
func routeRemoved(eventType string) error {
	return event.Permanent(fmt.Errorf("handlers: the consumer no longer has a route for type %q: deploy one and replay the event, or discard it", eventType))
}

// attempted reports whether a handler had the event before this delivery.
func (d *Delivery) attempted() bool {
	return d.event.Returned.Own || d.event.Replayed && roster.Attempted(d.ctx)
}

// metNoHandler reports whether the event has no route here, and no handler has ever had it.
func (d *Delivery) metNoHandler() bool {
	return d.unrouted != nil && !d.unrouted.handled.Load() && !d.attempted()
}

// unrouted follows an event that arrived without a route through the consumer's middleware. That may still give it a type that has one.
type unrouted struct {
	routes    *Routes
	tx        *sql.Tx
	presumed  *roster.Presumed // may be nil
	role      string           // of the transaction before the middleware, which may set another; "" without middleware
	eventType atomic.Pointer[string]
	handled   atomic.Bool // a handler has had the event

	mu    sync.Mutex
	steps []string
}

type unroutedKey struct{}

// NoteStep is told of each step of handlers.External. Middleware may make a call for every event, and that must not prevent a skip.
func NoteStep(ctx context.Context, step string) {
	if u, ok := ctx.Value(unroutedKey{}).(*unrouted); ok {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.steps = append(u.steps, step)
	}
}

// follow returns nil for a message that has a route.
func (r *Routes) follow(ctx context.Context, tx *sql.Tx, msg *message.Message, eventID string, wrapped bool) (*unrouted, error) {
	if r == nil {
		return nil, nil
	}
	presumed := roster.PresumedIn(ctx, r.consumer, eventID)
	if route, _, err := r.Lookup(msg); presumed == nil && (route != nil || err != nil) {
		return nil, nil //nolint:nilerr // Handle returns that error
	}
	u := &unrouted{routes: r, tx: tx, presumed: presumed}
	if wrapped {
		if err := tx.QueryRowContext(ctx, readRoleSQL).Scan(&u.role); err != nil {
			return nil, failure.Infrastructure("record a skip", err)
		}
	}
	msg.SetContext(context.WithValue(ctx, unroutedKey{}, u))
	return u, nil
}

// end records the skip, unless the middleware has led the event to a handler, or has kept it from the routes.
func (u *unrouted) end(ctx context.Context, tx *sql.Tx, eventID string, attempted bool) error {
	if u == nil || u.handled.Load() || u.eventType.Load() == nil {
		return u.retract(ctx)
	}
	if u.role != "" {
		if _, err := tx.ExecContext(ctx, setRoleSQL, u.role); err != nil {
			return fmt.Errorf("record a skip: %w", err) // the middleware may have aborted the transaction
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	err := u.routes.skip(ctx, tx, u.steps, roster.Unrouted{EventID: eventID, Type: *u.eventType.Load(), Attempted: attempted})
	u.handled.Store(event.IsPermanent(err)) // only routeRemoved is permanent
	return err
}

// NewerFormat is the error of a handler that knows a type only up to the format Known.
type NewerFormat struct {
	Format, Known int
	Err           error
}

func (n *NewerFormat) Error() string { return n.Err.Error() }
func (n *NewerFormat) Unwrap() error { return n.Err }

// elsewhere returns the event if its attempt has failed for a type or a format that another live process knows. Otherwise it returns
// the attempt's error.
func (f *Effect) elsewhere(ctx context.Context, e inbox.Event, failed error) (*roster.Unrouted, error) {
	if left := leftEvent(failed, e.ID); left != nil && !event.IsPermanent(failed) {
		return left, nil
	}
	// A claim reads the format from the stored header. If middleware has set another, this process would claim the event for ever.
	newer, ok := errors.AsType[*NewerFormat](failed)
	if !ok || f.process == nil || e.Headers[event.VersionKey] != strconv.Itoa(newer.Format) {
		return nil, failed
	}
	eventType := TypeOf(&message.Message{Metadata: e.Headers})
	switch known, err := f.process.FormatElsewhere(ctx, e.Consumer, e.Delivery.Topic, eventType, newer.Format, newer.Known); {
	case err != nil:
		return nil, failure.Infrastructure("look for a process that knows the format", err)
	case known:
		return &roster.Unrouted{EventID: e.ID, Type: eventType}, nil
	}
	return nil, failed
}

// leftEvent returns the event if err says that another process has a route for it, and otherwise nil.
func leftEvent(err error, eventID string) *roster.Unrouted {
	routed, _ := errors.AsType[routedElsewhere](err)
	for i := range routed {
		if routed[i].EventID == eventID {
			return &routed[i]
		}
	}
	return nil
}

// leave parks an event for the process that knows its type and format.
func (s *Settler) leave(d *Delivery, eventType string) error {
	ctx, cancel := postgres.Settling(d.ctx)
	defer cancel()
	e := d.stored(nil)
	outcome, err := s.store.Leave(ctx, e, eventType)
	if err != nil {
		return fmt.Errorf("middleware: park: %w", err)
	}
	s.forget(d)
	switch outcome {
	case inbox.Parked:
		s.Logger.Debug("Event is parked for a process that knows its type and format", logFields(e, watermill.LogFields{"event_type": eventType}))
		s.disposed(d, inbox.StateParked, "")
	case inbox.Blocked:
		s.disposed(d, inbox.StateBlocked, "")
	}
	return nil
}
