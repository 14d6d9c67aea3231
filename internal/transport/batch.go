package transport

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// Batch is a relay's list of events for one topic. It passes through Watermill's forwarder by reference, as one small message. Only
// Report decides what happened to an event. That message's Ack or Nack does not count.
type Batch interface {
	// Topic returns the topic that all events of the batch go to.
	Topic() string

	// Len returns the number of events.
	Len() int

	// Generation returns a number that grows whenever events of this topic have to be sent again. After a publisher has refused an
	// event, it must refuse all later events of the same generation, so that none overtakes it.
	Generation() uint64

	// Try returns a fresh generation, for a publisher that sends the events of the batch one by one.
	Try() uint64

	// Context returns a context that ends when the relay has lost its lease, or may be about to. Send nothing to the broker after that.
	Context() context.Context

	// Ended returns a channel that is closed when the relay has stopped waiting for reports.
	Ended() <-chan struct{}

	// Message returns the i-th event as it was published, with the edits of operators. An event that cannot be decoded is an
	// event.Permanent error.
	Message(i int) (*message.Message, error)

	// Wait blocks until every earlier batch of the topic has called Leave or has ended. The router runs each message in its own
	// goroutine, and Wait restores the order in which the batches were read. After an error, do not send the batch.
	Wait(ctx context.Context) error

	// Leave lets the next batch of the topic continue.
	Leave()

	// Report records the broker's answer for the i-th event: a receipt, or err. Use partition -1 if the publisher does not know the
	// partition. Only the first report for an event counts. Report is safe for concurrent use.
	Report(i int, receipt event.Receipt, err error)
}

// BatchTokenKey is the metadata key that tells which batch a message stands for.
const BatchTokenKey = "millrace_batch"

// ErrUnknownBatch means that a message names no batch of this subscriber, or a batch that has ended. The message then
// proves nothing about any event.
var ErrUnknownBatch = errors.New("outbox: carrier message without a live batch")
