// Package lenient is the internal call through which a pipeline's Publisher writes to the outbox.
//
// The outbox's public calls refuse metadata that does not fit its column, such as an event_version of "v2". A broker would take
// that message, so a Writer stores the value like any other metadata.
package lenient

import "github.com/ThreeDotsLabs/watermill/message"

// Writer writes in the transaction of the messages' contexts. Each message must have its final event_id.
type Writer interface {
	// Write writes all messages, or fails.
	Write(topic string, messages []*message.Message) error

	// WriteUntilConflict writes the messages before the first one that conflicts with a stored event. It returns their number, and
	// the id of that stored event, or "".
	WriteUntilConflict(topic string, messages []*message.Message, options Options) (written int, storedID string, err error)
}

// Options changes a call of WriteUntilConflict.
type Options struct {
	// Unindexed keeps the aggregate out of the rows' columns, so its version cannot conflict.
	Unindexed bool
	// LimitIdle makes the server end the transaction once it has been idle for postgres.SettleTimeout. That takes no round trip.
	LimitIdle bool
}

// Slot is embedded in outbox.ContextPublisher, which thus offers a Writer without an exported name.
type Slot struct{ lenient Writer }

// SlotOf returns the Slot that offers w.
func SlotOf(w Writer) Slot { return Slot{w} }

func (s Slot) lenientWriter() Writer { return s.lenient }

// WriterOf returns the Writer of a publisher that embeds a Slot.
func WriterOf(publisher interface{ lenientWriter() Writer }) Writer { return publisher.lenientWriter() }
