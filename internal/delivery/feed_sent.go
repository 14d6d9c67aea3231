package delivery

// Middleware in front of the pipeline's Middleware may pass on msg.Copy(), which has no context. That harms only a handler with a
// transaction. So the Composer counts the messages that are on their way to it, and tells by a copy's event_id whose it is.

import (
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// sentPatience is how long a copy waits for a message of the same event that needs its transaction.
const sentPatience = 5 * time.Second

// sentEvent is an event_id, and whether its consumer has transactions.
type sentEvent struct {
	id     string
	withTx bool
}

// count adds n to the messages of an event that a router has got.
func (c *Composer) count(e sentEvent, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sent[e] += n; c.sent[e] == 0 {
		delete(c.sent, e)
	}
}

// arrive ends the count of the ticket's message, because that has reached Millrace's middleware with its context, or is answered.
func (t *ticket) arrive() {
	if !t.arrived.Swap(true) {
		t.feed.composer.count(t.counted, -1)
	}
}

// HasNoTransaction reports whether a stray message is certainly that of a NoTransaction.
func (c *Composer) HasNoTransaction(msg *message.Message) bool {
	id := msg.Metadata[event.IDKey]
	for began := time.Now(); time.Since(began) < sentPatience; {
		c.mu.Lock()
		with, without := c.sent[sentEvent{id, true}], c.sent[sentEvent{id, false}]
		c.mu.Unlock()
		if with == 0 || without == 0 {
			return without > 0
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-c.closing:
			return false
		}
	}
	return false
}
