package handlers

import (
	"context"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Schedule sets a timer in the transaction that ctx carries. When the database's clock reaches at, a relay publishes the event. Only
// then does the event get its time and its aggregate's next version. If you call Schedule in a handler, the event inherits metadata
// from the handled event, as with [Event.Publish].
//
// The key, such as an order's id, distinguishes the timers of the same Event. A waiting timer with that key is replaced.
// outbox.ContextPublisher.Schedule has the limits and errors.
func (e Event[T]) Schedule(ctx context.Context, to *outbox.ContextPublisher, key string, at time.Time, value T, attributes ...event.Attribute) error {
	if err := e.checkTimer(to); err != nil {
		return err
	}
	msg, err := e.message(ctx, value, attributes)
	if err != nil {
		return err
	}
	return to.Schedule(e.Topic, key, at, msg)
}

// Move gives a waiting timer another time, in the transaction that ctx carries. It returns false if no timer waits, like Cancel.
func (e Event[T]) Move(ctx context.Context, in *outbox.ContextPublisher, key string, to time.Time) (inTime bool, err error) {
	if err := e.checkTimer(in); err != nil {
		return false, err
	}
	return in.Move(ctx, e.Topic, e.Type, key, to)
}

// Cancel removes a waiting timer, in the transaction that ctx carries. If it returns true and the transaction commits, the event is
// never published. It returns false if the timer has fired, was cancelled, or was never set. Decide by this result, not by a clock:
// see outbox.ContextPublisher.Cancel.
func (e Event[T]) Cancel(ctx context.Context, in *outbox.ContextPublisher, key string) (inTime bool, err error) {
	if err := e.checkTimer(in); err != nil {
		return false, err
	}
	return in.Cancel(ctx, e.Topic, e.Type, key)
}

func (e Event[T]) checkTimer(in *outbox.ContextPublisher) error {
	if in == nil {
		return fmt.Errorf("handlers: timer of %s: the outbox is nil: pass the result of your pipeline's Outbox", e.Type)
	}
	if err := e.Validate(); err != nil {
		return fmt.Errorf("handlers: %w", err)
	}
	return nil
}
