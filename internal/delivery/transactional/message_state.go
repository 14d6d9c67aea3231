package transactional

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/lostcontext"
	"github.com/millrace-go/millrace/internal/inbox"
)

// errRefused rolls back a successful effect after refuse has nacked its message.
var errRefused = fmt.Errorf("%w", delivery.ErrNacked)

// messageState connects a Subscription to Millrace's middleware on the user's router, for one message. It travels in that message's
// context. It is also the delivery.Way of the pipeline's Middleware, and is safe for concurrent use.
type messageState struct {
	delivery.Direct

	subscription *Subscription
	handover     delivery.Handover      // the subscriber's message, and the router's copy of it
	transit      lostcontext.Transit    // counts the copy until it reaches the middleware, in case it loses its context
	verdict      verdict                // whether the router's ack counts
	carried      *delivery.CarriedSkips // the earlier skips of the message's key, or nil
	changes      outerChanges           // used only by the pipeline's Middleware
	chain        chainNotes             // used only by a user's own chain

	served  atomic.Bool  // the pipeline's Middleware has got the message
	effects atomic.Int32 // the handlers that are running in their transaction
	refused atomic.Bool  // the middleware is set up wrongly, so no transaction may commit
}

// newMessageState returns the state of a subscriber's message, with a copy of that message for the router.
func newMessageState(s *Subscription, delivered *message.Message, carried *delivery.CarriedSkips) *messageState {
	ctx := delivered.Context()
	state := &messageState{
		subscription: s,
		carried:      carried,
		handover:     delivery.Handover{Consumer: s.config.Name, Delivered: delivered, Sent: delivered.Copy()},
		verdict:      verdict{ended: ctx.Done(), lost: s.lost, returned: make(chan struct{}, 1)},
	}
	state.handover.Sent.SetContext(delivery.WithSender(ctx, state))
	return state
}

// Handover implements delivery.Sender.
func (state *messageState) Handover() *delivery.Handover { return &state.handover }

// stateOf returns nil unless a Subscription has sent the message to the handler that asks.
func stateOf(ctx context.Context) *messageState {
	state, _ := delivery.SenderOf(ctx).(*messageState)
	return state
}

// enter notes that the message has reached Millrace's middleware with its context. Call leave when that middleware returns.
func (state *messageState) enter() {
	state.transit.End()
	state.verdict.enter()
}

func (state *messageState) leave() { state.verdict.leave() }

// beginServing notes that the pipeline's Middleware has got the message. It returns false if a Dedup or DeadLetter runs around it.
func (state *messageState) beginServing() bool {
	if !state.isServed() && state.verdict.isOpen() {
		return false
	}
	state.served.Store(true)
	return true
}

// isServed reports whether the pipeline's Middleware has got the message.
func (state *messageState) isServed() bool { return state.served.Load() }

// inTransaction reports whether the caller runs inside the transaction of the pipeline's Middleware.
func (state *messageState) inTransaction() bool { return state.isServed() && state.effects.Load() > 0 }

// refuse reports a mistake in the router's middleware, and has the event delivered again. An outer Dedup may have only a copy of the
// message, and so miss the nack. The flag refused makes it roll back anyway.
func (state *messageState) refuse(d *delivery.Delivery, mistake error) error {
	state.subscription.noteMistake(d.Message, mistake)
	state.refused.Store(true)
	return state.redeliver(d, mistake.Error())
}

// redeliver has the event delivered again. On a router it nacks and returns no error, because a PoisonQueue would turn an error into an ack.
func (state *messageState) redeliver(d *delivery.Delivery, reason string) error {
	state.verdict.noteInterrupted(true)
	if state.isAcked() { // a nack is impossible now, but the verdict refuses that ack
		return nil
	}
	return d.Redeliver(reason)
}

// isAcked reports whether the router's copy is acked. While the middleware runs, the handler has done that by hand.
func (state *messageState) isAcked() bool { return delivery.IsClosed(state.handover.Sent.Acked()) }

// BeforeHandler implements delivery.Way.
func (state *messageState) BeforeHandler(msg *message.Message) {
	state.changes.redo(msg, state.handover.Delivered)
}

// Transact implements delivery.Way.
func (state *messageState) Transact(
	ctx context.Context, _ *delivery.Delivery, batch *inbox.Batch, e inbox.Event, work delivery.Work,
) (inbox.Outcome, error) {
	return state.once(ctx, batch, e, work.Run)
}

// once runs the event's transaction, and notes for the verdict whether the inbox has recorded the event.
func (state *messageState) once(
	ctx context.Context, batch *inbox.Batch, e inbox.Event, effect func(context.Context, *sql.Tx) error,
) (inbox.Outcome, error) {
	outcome, err := state.subscription.transact(ctx, batch, e, func(ctx context.Context, tx *sql.Tx) error {
		state.effects.Add(1)
		defer state.effects.Add(-1)
		err := effect(ctx, tx)
		if err == nil && state.refused.Load() {
			return errRefused
		}
		return err
	})
	state.verdict.noteRecorded(err == nil)
	return outcome, err
}
