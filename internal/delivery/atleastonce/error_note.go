package atleastonce

// A nack does not say why the handler has failed, and an ack may come from a PoisonQueue. An ErrorNote in the message's context carries
// these facts back. The pipeline's Middleware, middleware.Timeout and the pipeline's Publisher write to it.
//
// A PoisonQueue publishes a poison message, and then acks. Either that is written and the ack counts, or it is dropped and the ack
// is refused. If the poison message were written and the event came again, its repair would duplicate the effect. NotePoisoned chooses
// one of the two, and judgeAck must agree with it.

import (
	"errors"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/order"
)

var errRouterNacked = errors.New("the router has nacked the message, and the handler's error is unknown")

type errorNoteKey struct{}

// ErrorNote tells a Subscription what the router's ack or nack does not show. It is safe for concurrent use.
type ErrorNote struct {
	topic    string
	err      atomic.Pointer[error] // the handler's result, if the pipeline's Middleware is on the router
	late     atomic.Bool           // the handler has missed the deadline of a Timeout middleware
	poisoned atomic.Bool           // a PoisonQueue has given the message to the pipeline's Publisher
	copyKept atomic.Bool           // NotePoisoned has told that Publisher to write the poison message, so the ack must count

	acked          <-chan struct{} // of the router's message
	ended          <-chan struct{} // of the delivery's context
	stopping, stop <-chan struct{} // of the subscriber and of the subscription
}

func (n *ErrorNote) isStopping() bool {
	return delivery.IsClosed(n.stopping) || delivery.IsClosed(n.stop)
}

// ErrorNoteOf returns nil unless a Subscription has sent the message. A handler can pass its context on to the handler of another
// topic, for example through a GoChannel. The note is not valid there.
func ErrorNoteOf(msg *message.Message) *ErrorNote {
	ctx := msg.Context()
	if note, ok := ctx.Value(errorNoteKey{}).(*ErrorNote); ok && note.topic == message.SubscribeTopicFromCtx(ctx) {
		return note
	}
	return nil
}

// NotePoisoned notes that a PoisonQueue publishes a message, because it has failed on the topic failedOn. The Subscription cannot look at
// the metadata itself, because a handler that calls Ack early may still be writing to it.
//
// comesAgain means that a Subscription has sent the message, and will refuse the PoisonQueue's ack.
// The caller must then drop the poison message.
func NotePoisoned(msg *message.Message, failedOn string) (comesAgain bool) {
	note := ErrorNoteOf(msg)
	if note == nil || note.topic != failedOn {
		return false
	}
	note.poisoned.Store(true)
	if delivery.IsClosed(note.acked) { // an earlier ack by hand may have counted already
		return false
	}
	// A stop and an ended context are final, so judgeAck sees them too. If they come later, copyKept overrules them.
	comesAgain = note.isStopping() || delivery.IsClosed(note.ended)
	note.copyKept.Store(!comesAgain)
	return comesAgain
}

// hasFailed reports whether the handler is known to have returned an error.
func (n *ErrorNote) hasFailed() bool {
	noted := n.err.Load()
	return n.poisoned.Load() || noted != nil && *noted != nil
}

// Around calls the handler and notes its error. Only the latest call counts, because a Retry may stand in front.
func (n *ErrorNote) Around(h message.HandlerFunc, msg *message.Message) (produced []*message.Message, err error) {
	n.late.Store(false)
	deadlines := order.WatchDeadlines(msg)
	defer func() {
		n.err.Store(&err)
		if deadlines.Missed(msg) {
			n.late.Store(true)
		}
	}()
	return h(msg)
}

// cause returns the error of a nacked attempt. Of the handler's error it keeps only the text, event.Permanent and event.RetryAfter.
// Otherwise a failure of the handler's own database would count as an outage of the inbox's.
func (n *ErrorNote) cause() error {
	noted := n.err.Load()
	if noted == nil || *noted == nil {
		return errRouterNacked
	}
	plain := errors.New(delivery.Describe(*noted))
	if event.IsPermanent(*noted) {
		return event.Permanent(plain)
	}
	if wait, asked := sentinel.WaitOf(*noted); asked {
		return event.RetryAfter(plain, wait)
	}
	return plain
}

// NoteLate notes that the handler has returned nil after the deadline of a Timeout middleware.
func (n *ErrorNote) NoteLate() { n.late.Store(true) }

// judgeAck returns nil if the router's ack counts. It returns ErrStopping if the ack may hide a failure that a shutdown or a rebalance has
// caused. The event is then delivered again, and has used up no attempt.
//
// ended is the error of the message's context, and timedOut says that the handler's own time limit has passed.
func (n *ErrorNote) judgeAck(ended error, timedOut bool) error {
	switch {
	case n.copyKept.Load(): // the handler had failed before any stop, and the poison message stands for the event now
		return nil
	case n.isStopping() && (ended != nil || n.hasFailed()): // handlers are advised to return an error on event.Stopping, and a PoisonQueue acks it
		return delivery.ErrStopping
	case ended != nil:
		return failure.LateSuccess(ended)
	case !n.hasFailed() && (timedOut || n.late.Load()): // otherwise middleware has dealt with the handler's error
		return failure.ErrMissedDeadline // the caller replaces this text if timedOut
	}
	return nil
}
