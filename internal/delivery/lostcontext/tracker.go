// Package lostcontext deals with the messages that lose their context on a user's router.
//
// A user's middleware in front of the pipeline's Middleware may pass on msg.Copy(), which has no context. Middleware then cannot see which
// consumer the message belongs to. For a consumer with NoTransaction that is harmless, and the handler may run. Any other handler would
// run without its transaction, so its message must be held.
//
// The copy still has its event_id. So a [Tracker] counts, for each event_id, the messages of both kinds that are on their way to Middleware.
package lostcontext

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/process/outage"
)

// maxCopyWait limits how long HasNoTransaction waits while consumers of both kinds have a message with the copy's event_id.
const maxCopyWait = 5 * time.Second

var (
	contextIsLost = outage.Lines{
		Begins: "A message has lost its router's context; its event waits",
		Lasts:  "Messages still lose their router's context",
	}
	errContextLost = errors.New("middleware in front of the pipeline's Middleware has replaced the message's context, or passed on msg.Copy(): " +
		"derive each context from msg.Context(), and copy with CopyWithContext")
)

// Tracker is shared by all handlers under one pipeline's Middleware. It is safe for concurrent use.
type Tracker struct {
	closing <-chan struct{}
	logger  watermill.LoggerAdapter

	losses   outage.Log  // limits the log lines of Hold
	released atomic.Bool // Hold has returned for some message

	mu   sync.Mutex
	held []string          // the event_ids of the messages in Hold
	sent map[sentEvent]int // counts the messages that are on their way
}

// NewTracker returns a Tracker. When the channel closing is closed, the messages in Hold stop waiting.
func NewTracker(closing <-chan struct{}, logger watermill.LoggerAdapter) *Tracker {
	return &Tracker{closing: closing, logger: logger, sent: map[sentEvent]int{}}
}

// IsLost reports whether an event's message lacks its router's context, which always names the handler. Such a message may be
// one of the pipeline's, although its context does not say so.
func IsLost(msg *message.Message) bool {
	return msg.Metadata[event.IDKey] != "" && message.HandlerNameFromCtx(msg.Context()) == ""
}

// Hold blocks a message that has lost its context until the router closes. Nothing else is safe: its handler would run without a
// transaction, a nack might reach only the copy, and a PoisonQueue would turn an error into an ack.
func (t *Tracker) Hold(msg *message.Message) error {
	t.losses.Failed(t.logger, contextIsLost, errContextLost, delivery.LogKeys(msg, "").Fields())
	t.mu.Lock()
	t.held = append(t.held, msg.Metadata[event.IDKey])
	t.mu.Unlock()
	<-t.closing
	t.released.Store(true)
	return fmt.Errorf("%w: %w", delivery.ErrStopping, errContextLost)
}

// HasReleased reports whether Hold has returned an error for any message. A PoisonQueue may turn that error into an ack. So from then on,
// an ack may count only if the inbox has recorded its event.
func (t *Tracker) HasReleased() bool { return t.released.Load() }

// Health names the messages that Hold keeps.
func (t *Tracker) Health() error {
	const mostNamed = 20
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.held) == 0 {
		return nil
	}
	named := slices.Sorted(slices.Values(t.held[:min(len(t.held), mostNamed)]))
	return fmt.Errorf("messages that Middleware holds: %d, with event_id %q: %w", len(t.held), named, errContextLost)
}

// sentEvent is an event_id, and whether its consumer has transactions.
type sentEvent struct {
	id     string
	withTx bool
}

// count adds n, which is 1 or -1, to the number of an event's messages that are on their way through a router.
func (t *Tracker) count(e sentEvent, n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sent[e] += n
	if t.sent[e] == 0 {
		delete(t.sent, e)
	}
}

// Transit is one message on its way through a router.
type Transit struct {
	tracker *Tracker
	event   sentEvent
	ended   atomic.Bool
}

// Begin counts a message. Call it before the router gets the message. withTx says whether its handler needs a transaction.
func (t *Transit) Begin(tracker *Tracker, eventID string, withTx bool) {
	t.tracker, t.event = tracker, sentEvent{eventID, withTx}
	tracker.count(t.event, 1)
}

// End stops counting the message, because it has reached Millrace's middleware with its context, or is answered. Only the first call
// has an effect.
func (t *Transit) End() {
	if !t.ended.Swap(true) {
		t.tracker.count(t.event, -1)
	}
}

// HasNoTransaction reports whether a message that has lost its context certainly belongs to a consumer with NoTransaction. If consumers
// of both kinds have sent its event_id, it waits until only one kind is left. In doubt, it returns false.
func (t *Tracker) HasNoTransaction(msg *message.Message) bool {
	id := msg.Metadata[event.IDKey]
	began := time.Now()
	for time.Since(began) < maxCopyWait {
		t.mu.Lock()
		with := t.sent[sentEvent{id: id, withTx: true}]
		without := t.sent[sentEvent{id: id, withTx: false}]
		t.mu.Unlock()
		if with == 0 || without == 0 {
			return without > 0
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-t.closing:
			return false
		}
	}
	return false
}
