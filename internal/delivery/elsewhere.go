package delivery

// During a rolling deploy, only some processes of a consumer may know an event's type or format. In any other process, the event's
// transaction rolls back, and the event is parked for one that knows it. That counts as no failure.

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/internal/inbox"
)

// routedElsewhere is the error that rolls a skip back. It lists the events that another process has a route for.
type routedElsewhere []roster.Unrouted

func (routedElsewhere) Error() string {
	return "another process of the consumer has a route for the event's type"
}

// NewerFormat is the error of a handler that knows a type only up to the format Known.
type NewerFormat struct {
	Format, Known int
	Err           error
}

func (n *NewerFormat) Error() string { return n.Err.Error() }
func (n *NewerFormat) Unwrap() error { return n.Err }

// leaveIfKnownElsewhere returns the event if it should be left to another live process, because only that knows its type or its format.
// Otherwise it returns failed, the attempt's error.
func leaveIfKnownElsewhere(ctx context.Context, process *roster.Process, e inbox.Event, failed error) (*roster.Unrouted, error) {
	if left := eventRoutedElsewhere(failed, e.ID); left != nil && !event.IsPermanent(failed) {
		return left, nil
	}
	newer, ok := errors.AsType[*NewerFormat](failed)
	if !ok || process == nil { // without process, no other process is known
		return nil, failed
	}
	// The statement that claims parked events reads the format from the stored header. If middleware has set another format, that
	// statement would give the event to this process again and again.
	if e.Headers[event.VersionKey] != strconv.Itoa(newer.Format) {
		return nil, failed
	}
	eventType := route.TypeOf(&message.Message{Metadata: e.Headers})
	known, err := process.FormatElsewhere(ctx, e.Consumer, e.Delivery.Topic, eventType, newer.Format, newer.Known)
	switch {
	case err != nil:
		return nil, failure.Infrastructure("look for a process that knows the format", err)
	case known:
		return &roster.Unrouted{EventID: e.ID, Type: eventType}, nil
	}
	return nil, failed
}

// eventRoutedElsewhere returns the event if err says that another process has a route for it, and otherwise nil.
func eventRoutedElsewhere(err error, eventID string) *roster.Unrouted {
	routed, _ := errors.AsType[routedElsewhere](err)
	for i := range routed {
		if routed[i].EventID == eventID {
			return &routed[i]
		}
	}
	return nil
}

// parkForOtherProcess parks an event for the process that knows its type and format.
func (s *Settler) parkForOtherProcess(d *Delivery, left Result) error {
	ctx, cancel := postgres.Settling(d.Context())
	defer cancel()
	e := d.toStore(nil)
	e.InOrder = s.keepsOrderWhenLeft(d, left)
	outcome, err := s.store.Leave(ctx, e, left.Type)
	if err != nil {
		return fmt.Errorf("middleware: park: %w", err)
	}
	s.forgetFailures(d)
	switch outcome {
	case inbox.Parked:
		s.Logger.Debug("Event is parked for a process that knows its type and format", logFields(e, watermill.LogFields{"event_type": left.Type}))
		s.reportStored(d, inbox.StateParked, "")
	case inbox.Blocked:
		s.reportStored(d, inbox.StateBlocked, "")
	}
	return nil
}
