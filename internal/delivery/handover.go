package delivery

// A caller may stand between a subscriber and a router, and give the router a copy of each message. The router's middleware then calls
// the core, and only the copy's context connects the two. This file has what travels in that context.

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Handover says that a message is a copy, which a caller has given to a router. It is safe for concurrent use.
//
// The router's middleware may begin several Deliveries for that copy. So the Handover also keeps what must outlast one of them.
type Handover struct {
	Consumer  string           // the consumer whose message this is
	Delivered *message.Message // the subscriber's own message, which no middleware sees
	Sent      *message.Message // the copy; the caller waits for its ack or nack

	taken   sync.Once // sets handler
	handler string    // the router's handler that has got the copy

	reserved  reservation // the topic's permit, if the caller has taken it in advance
	published atomic.Bool // a run of the handler has written to the outbox
}

// Sender is a caller's own state for one copy. The core needs only its Handover, and the caller finds the rest again with SenderOf.
type Sender interface {
	Handover() *Handover
}

type senderKey struct{}

// WithSender returns the context for the copy.
func WithSender(ctx context.Context, s Sender) context.Context {
	return context.WithValue(ctx, senderKey{}, s)
}

// SenderOf returns nil unless the message with this context is such a copy. The Sender belongs to the first handler that asks for it.
// That handler can pass its context on to another one, for example through a GoChannel, and the other handler gets nil.
func SenderOf(ctx context.Context) Sender {
	s, ok := ctx.Value(senderKey{}).(Sender)
	if !ok {
		return nil
	}
	h, handler := s.Handover(), message.HandlerNameFromCtx(ctx)
	h.taken.Do(func() { h.handler = handler })
	if h.handler != handler {
		return nil
	}
	return s
}

// HandoverOf returns the Handover of SenderOf, or nil.
func HandoverOf(ctx context.Context) *Handover {
	if s := SenderOf(ctx); s != nil {
		return s.Handover()
	}
	return nil
}

// consumer returns the consumer's name, or "" if h is nil.
func (h *Handover) consumer() string {
	if h == nil {
		return ""
	}
	return h.Consumer
}

// notePublished remembers that a run of the handler has written to the outbox. h may be nil.
func (h *Handover) notePublished() {
	if h != nil {
		h.published.Store(true)
	}
}

// hasPublished reports whether notePublished was called. h may be nil.
func (h *Handover) hasPublished() bool { return h != nil && h.published.Load() }

// SubscribersAck returns the channel that is closed once the subscriber has an ack for msg. The ack of a copy reaches the subscriber only
// after the transaction has ended.
func SubscribersAck(msg *message.Message) <-chan struct{} {
	if h := HandoverOf(msg.Context()); h != nil {
		return h.Delivered.Acked()
	}
	return msg.Acked()
}
