package atleastonce

// The user's router is the consumer's handler. This file sends the router a message, and turns its ack or nack into the result of an
// attempt. The router's middleware, publishers and decorators see an ordinary subscriber.

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/lostcontext"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/transport"
)

// userRouter runs the handler of one topic. It is safe for concurrent use.
type userRouter struct {
	topic   string
	timeout time.Duration // of the handler; may be delivery.NoLimit
	lost    *lostcontext.Tracker
	script  transport.Scripted // nil outside the test kit
}

// link has the channels between a source of messages and the router.
type link struct {
	out  chan<- *message.Message
	stop <-chan struct{} // closed when the router takes no more messages
	gone <-chan struct{} // closed when the source has ended
}

// forRouter returns the message to send to the router, which is always a copy.
//
// nacked is the message that the router has last nacked for this event, or nil. If there is one, it is copied. Middleware then finds
// the metadata that it has set, such as a count of tries. Watermill's Kafka subscriber redelivers in the same way.
func forRouter(d *delivery.Delivery, nacked *message.Message) *message.Message {
	if nacked != nil {
		return nacked.Copy()
	}
	e := d.Current()
	sent := message.NewMessage(delivery.UUIDForHandler(d.Message, e), e.Payload)
	maps.Copy(sent.Metadata, e.Headers)
	header.NoteReceived(sent.Metadata) // if the handler copies this metadata, a publisher can tell that the event_id is not new
	return sent
}

// run gives sent to the router, within the time limit if there is one. It returns nil if the router's ack counts. poisoned
// means that the ack hides a failure of the handler, as that of a PoisonQueue does.
func (r *userRouter) run(d *delivery.Delivery, sent *message.Message, to link) (poisoned bool, err error) {
	ctx := d.Message.Context()
	limit := r.limit(ctx)
	defer limit.Cancel() // as on Watermill's subscribers, the message's context ends with the ack or nack
	note := &ErrorNote{topic: r.topic, acked: sent.Acked(), ended: d.Context().Done(), stopping: event.Stopping(d.Context()), stop: to.stop}
	cause := header.AsCause(d.Current().ID, sent.UUID, sent.Metadata)
	sent.SetContext(context.WithValue(txcontext.WithNoTransaction(limit.Context(), cause), errorNoteKey{}, note))
	d.Span().Enter() // from Enter to Leave, Health sees a running handler
	answered := r.send(sent, to)
	d.Span().Leave()
	switch {
	case !answered:
		err = delivery.ErrStopping
	case delivery.IsClosed(sent.Acked()):
		err = note.judgeAck(ctx.Err(), limit.Passed())
	default:
		// Only the router knows these two names, and a dead-letter record needs them.
		d.HandlerName, d.SubscriberName = message.HandlerNameFromCtx(sent.Context()), message.SubscriberNameFromCtx(sent.Context())
		err = note.cause()
	}
	if errors.Is(err, delivery.ErrStopping) {
		return false, err
	}
	if r.script != nil {
		r.script.Attempted(d.Event().ID, err) // tells the test kit; its wish for a rollback is ignored, because there is no transaction
	}
	return err == nil && note.hasFailed(), limit.Explain(err) // a failure after the time limit becomes ErrTimeout
}

func (r *userRouter) limit(ctx context.Context) delivery.TimeLimit {
	if r.timeout == delivery.NoLimit {
		return delivery.Unlimited(ctx)
	}
	return delivery.LimitOf(ctx, r.timeout)
}

// send sends a message to the router, and waits for its ack or nack. It returns false if the subscription ends first.
func (r *userRouter) send(sent *message.Message, to link) (answered bool) {
	// If the message loses its context, the pipeline's Middleware learns from this count that it needs no transaction.
	const withTx = false
	var transit lostcontext.Transit
	transit.Begin(r.lost, sent.Metadata[event.IDKey], withTx)
	defer transit.End()
	select {
	case to.out <- sent:
	case <-to.stop:
		return false
	}
	select {
	case <-sent.Acked():
	case <-sent.Nacked():
	case <-to.gone:
	}
	// Several channels may be ready, and select picks one at random. An ack or nack that has arrived must still count.
	return delivery.IsClosed(sent.Acked()) || delivery.IsClosed(sent.Nacked())
}
