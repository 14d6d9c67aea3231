package outbox

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// BatchTokenKey is the metadata key that tells which batch a message stands for.
const BatchTokenKey = "millrace_batch"

// ErrUnknownBatch means that a message names no batch of this subscriber, or a batch that has ended. The message then
// proves nothing about any event.
var ErrUnknownBatch = errors.New("outbox: carrier message without a live batch")

// Batch is a list of events for one topic, for Millrace's own packages. It passes through Watermill's forwarder by reference, as
// one small message. Only Report decides what happened to an event. That message's Ack or Nack does not count.
type Batch struct {
	events *engine.Batch
	ctx    context.Context //nolint:containedctx // it ends with the lease, not with a call
	ended  chan struct{}

	answered *atomic.Bool // of the session's turn
}

// Topic returns the topic that all events of the batch go to.
func (b *Batch) Topic() string { return b.events.Topic }

// Len returns the number of events.
func (b *Batch) Len() int { return b.events.Len() }

// Generation returns a number that grows whenever events of this topic have to be sent again. After a publisher has refused an
// event, it must refuse all later events of the same generation, so that none overtakes it.
func (b *Batch) Generation() uint64 { return b.events.Generation }

// Try returns a fresh generation, for a publisher that sends the events of the batch one by one.
func (b *Batch) Try() uint64 { return engine.NextGeneration() }

// Context returns a context that ends when the relay has lost its lease, or may be about to. Send nothing to the broker after that.
func (b *Batch) Context() context.Context { return b.ctx }

// Ended returns a channel that is closed when the relay has stopped waiting for reports.
func (b *Batch) Ended() <-chan struct{} { return b.ended }

// Message returns the i-th event as it was published, with the edits of operators. An event that cannot be decoded is an
// event.Permanent error.
func (b *Batch) Message(i int) (*message.Message, error) {
	msg, err := b.events.Items[i].Outgoing()
	if err != nil {
		return nil, err
	}
	msg.SetContext(b.ctx)
	return msg, nil
}

// Wait blocks until every earlier batch of the topic has called Leave or has ended. The router runs each message in its own
// goroutine, and Wait restores the order in which the batches were read. After an error, do not send the batch.
func (b *Batch) Wait(ctx context.Context) error { return b.events.Wait(ctx) }

// Leave lets the next batch of the topic continue.
func (b *Batch) Leave() { b.events.Leave() }

// Report records the broker's answer for the i-th event: a receipt, or err. Use partition -1 if the publisher does not know the
// partition. Only the first report for an event counts. Report is safe for concurrent use.
func (b *Batch) Report(i int, receipt event.Receipt, err error) {
	if err == nil || engine.IsRefusal(err) {
		b.answered.Store(true)
	}
	b.events.Report(i, receipt, err)
}
