package delivery

// Middleware in front of the pipeline's Middleware may pass on msg.Copy(), which has no context. That harms only a handler with a
// transaction. So Middleware counts the messages that are on their way to it, and tells by a copy's event_id whose it is.

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/outage"
)

// maxCopyWait is how long a copy waits for a message of the same event that needs its transaction.
const maxCopyWait = 5 * time.Second

var (
	contextIsLost = outage.Lines{
		Begins: "A message has lost its router's context; its event waits",
		Lasts:  "Messages still lose their router's context",
	}
	errContextLost = errors.New("middleware in front of the pipeline's Middleware has replaced the message's context, or passed on msg.Copy(): " +
		"derive each context from msg.Context(), and copy with CopyWithContext")
)

// LostContext reports whether an event's message lacks its router's context, which always names the handler. Such a message may be
// a Subscription's, although it has no messageState.
func LostContext(msg *message.Message) bool {
	return msg.Metadata[event.IDKey] != "" && message.HandlerNameFromCtx(msg.Context()) == ""
}

// Hold keeps a message that has lost its context until the router closes. Its handler would run without a transaction, a nack might
// reach only a copy, and a PoisonQueue would take an error.
func (m *Middleware) Hold(msg *message.Message) error {
	m.lostContexts.Failed(m.logger, contextIsLost, errContextLost, LogKeys(msg, "").Fields())
	m.mu.Lock()
	m.held = append(m.held, msg.Metadata[event.IDKey])
	m.mu.Unlock()
	<-m.closing
	m.released.Store(true)
	return fmt.Errorf("%w: %w", errStopping, errContextLost)
}

// Health names the messages that Hold keeps.
func (m *Middleware) Health() error {
	const mostNamed = 20
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.held) == 0 {
		return nil
	}
	named := slices.Sorted(slices.Values(m.held[:min(len(m.held), mostNamed)]))
	return fmt.Errorf("messages that Middleware holds: %d, with event_id %q: %w", len(m.held), named, errContextLost)
}

// sentEvent is an event_id, and whether its consumer has transactions.
type sentEvent struct {
	id     string
	withTx bool
}

// count adds n to the messages of an event that a router has got.
func (m *Middleware) count(e sentEvent, n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sent[e] += n; m.sent[e] == 0 {
		delete(m.sent, e)
	}
}

// arrive ends the count of the message, because that has reached Millrace's middleware with its context, or is answered.
func (state *messageState) arrive() {
	if !state.arrived.Swap(true) {
		state.subscription.middleware.count(state.counted, -1)
	}
}

// HasNoTransaction reports whether a message that has lost its context is certainly that of a NoTransaction.
func (m *Middleware) HasNoTransaction(msg *message.Message) bool {
	id := msg.Metadata[event.IDKey]
	for began := time.Now(); time.Since(began) < maxCopyWait; {
		m.mu.Lock()
		with, without := m.sent[sentEvent{id, true}], m.sent[sentEvent{id, false}]
		m.mu.Unlock()
		if with == 0 || without == 0 {
			return without > 0
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-m.closing:
			return false
		}
	}
	return false
}
