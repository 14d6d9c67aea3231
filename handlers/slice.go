package handlers

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/route"
)

// Item is one of the events that a handler of [Event.OnSlice] gets.
type Item[T any] struct {
	// Value is the payload in its current version.
	Value T
	// Message has the metadata, which event.Parse reads. Do not change it.
	Message *message.Message
}

// Fail returns an error that names this event as the cause of err. Return it from your handler, so that Millrace need not split the
// slice to find the bad event. It returns nil if err is nil.
func (i Item[T]) Fail(err error) error {
	if err == nil {
		return nil
	}
	return &delivery.SliceFailure{Message: i.Message, Err: err}
}

// OnSlice returns the route that calls handle with several events of this type and one transaction, so that one statement can
// write them all. For a pgx.Tx, pass pgxtx.Handler(handle).
//
// A slice has 1 to 500 events and at most 4 MiB, unless one event is larger. It takes what has arrived and never waits for more. It
// contains no duplicate, and no event that must wait behind a parked event. It may have several events of one key, in order. Two slices
// that are handled at the same time never share a key. The events of a slice may belong to different tenants.
//
// # Failures
//
// After an error or a panic, the whole transaction is rolled back. If the error is from Item.Fail, handle runs again without that event
// and the later ones of its key. Otherwise Millrace searches for the bad event: it calls handle with each half of the slice, and splits
// a failing half again. These calls do not count as attempts. A repeated call gets the same items, so do not change them. The failed
// event then gets its attempts in a slice of one, and is parked or becomes a dead letter as under On.
//
// After an error of event.RetryAfter, the slice is not halved: all its events are parked, or only the one that Item.Fail names.
//
// A slice is also split in half if it waits too long for a database lock. The limit is the same as for an inbox.Batch. If handle
// commits or rolls back, all events of its slice can become dead letters.
//
// # Slices of one
//
// A slice can have several events only if the consumer reads directly from a kafka.Subscriber or pgbroker.Subscriber, as it does in a
// pipeline. These slices bypass the middleware of Watermill's router. The following events always come one at a time:
//   - the events of other subscribers, of router.Mount, and of the test kit unless they come from the function millracetest.Deliver,
//   - the events of a consumer with Middleware, which wraps one event in its transaction,
//   - a record without an event_id, because middleware such as middleware.IDFromUUID or CloudEvents may supply its id; records that
//     ConsumerConfig.DebeziumRouter identifies share slices, unless they have a Watermill UUID or are CloudEvents,
//   - an event that has failed and is attempted again; events that have only waited, such as refilled ones, share slices,
//   - a partition's first 16 events after a start, which are watched in case one of them crashes the process.
//
// The context belongs to no single event. So EventFromContext fails, and events that handle writes inherit nothing and keep their
// generated ids. Set their cause and their id yourself.
func (e Event[T]) OnSlice(handle func(ctx context.Context, tx *sql.Tx, items []Item[T]) error) Route {
	declaration := route.Declaration{Invalid: e.Validate(), Format: e.version()}
	if handle == nil {
		return declare(e.Topic, e.Type, declaration)
	}
	sliced := &route.Slice{
		Decode: func(msg *message.Message) (any, error) {
			value, err := e.decode(msg)
			return Item[T]{value, msg}, err
		},
		Handle: func(ctx context.Context, tx *sql.Tx, decoded []any) error {
			items := make([]Item[T], len(decoded))
			for i, item := range decoded {
				items[i], _ = item.(Item[T])
			}
			return handle(ctx, tx, items)
		},
	}
	declaration.Slice, declaration.Own = sliced, sliceOfOne(sliced)
	return declare(e.Topic, e.Type, declaration)
}

// sliceOfOne hides the event from the context, so that a handler behaves the same with slices of any length.
func sliceOfOne(sliced *route.Slice) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		ctx := msg.Context()
		tx, ok := event.TxFromContext(ctx)
		if !ok {
			return fmt.Errorf("handlers: %w", errNoTx)
		}
		item, err := sliced.Decode(msg)
		if err != nil {
			return err
		}
		if scope := txcontext.ScopeOf(ctx); scope != nil {
			scope.Handler.Handled = txcontext.Handled{}
		}
		followup.End(tx)
		return sliced.Handle(ctx, tx, []any{item})
	}
}
