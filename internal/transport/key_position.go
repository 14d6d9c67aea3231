package transport

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// KeyPosition is a message's position in the order of its key. With it, a subscriber offers to deliver the key's next message before
// this one is answered. It is the message's context.
//
// A message that only waits for its inbox row can step aside. The key's next message then names it as Before. That message may carry
// earlier skips in its own transaction. Otherwise it waits for Before, with gather.Member.Await, before it gets a row by any other
// statement. That wait fails if an earlier message of the key must be delivered again first.
type KeyPosition struct {
	context.Context //nolint:containedctx // it is a context

	Message *message.Message
	Fetched time.Time
	// Before is the key's latest message that has stepped aside, or nil. The consumer must not let this message overtake it.
	Before Aside
	// StepAside has room for one value. Sending it, after Claim, frees the message's worker. The offset still waits for the ack.
	StepAside chan Aside
	// Spare is a semaphore that stands in for the workers, when messages continue after they have stepped aside, or if
	// each partition has a worker.
	Spare chan struct{}
	// Queue has the key's later records. Ask it only before the message steps aside or is answered.
	Queue Queue

	claimed atomic.Bool
}

// Claim reports whether msg may step aside. Only the subscriber's own message may, and once: middleware in front of the consumer can
// repeat a message, or split it into several.
func (p *KeyPosition) Claim(msg *message.Message) bool {
	return msg == p.Message && !p.claimed.Swap(true)
}

// Queue has the records that wait behind a message, in the subscriber's memory.
type Queue interface {
	// MayFollow reports whether a record waits, or the partition has room for more.
	MayFollow() bool
	// Behind returns the first of those records, up to most.
	Behind(most int) []Waiting
}

// Waiting is a record that is not decoded yet. So ID is only the likely event_id: an Unmarshaler may set another.
type Waiting struct {
	ID  string
	Key []byte // nil = no key
	// UUID and Offset are set only for a record without an event_id.
	UUID   string
	Offset int64
}

// Aside is a message that waits for others, to share a statement with them.
type Aside interface {
	// Hurry ends that wait, for all messages of the subscription. It does not block.
	Hurry()
}

type positionKey struct{}

// Value makes the position visible to KeyPositionOf.
func (p *KeyPosition) Value(key any) any {
	if key == (positionKey{}) {
		return p
	}
	return p.Context.Value(key)
}

// KeyPositionOf returns the position of the message that ctx comes from, or nil.
func KeyPositionOf(ctx context.Context) *KeyPosition {
	p, _ := ctx.Value(positionKey{}).(*KeyPosition)
	return p
}
