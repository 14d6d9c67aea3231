package outbox

import (
	"bytes"
	"context"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// batch is the relay's transport.Batch.
type batch struct {
	events *engine.Batch
	ctx    context.Context //nolint:containedctx // it ends with the lease, not with a call
	ended  chan struct{}
	toLog  bool // PostgreSQL is the broker

	answered *atomic.Bool // of the session's turn
}

func (b *batch) Topic() string { return b.events.Topic }

func (b *batch) Len() int { return b.events.Len() }

func (b *batch) Generation() uint64 { return b.events.Generation }

func (b *batch) Try() uint64 { return engine.NextGeneration() }

func (b *batch) Context() context.Context { return b.ctx }

func (b *batch) Ended() <-chan struct{} { return b.ended }

func (b *batch) Message(i int) (*message.Message, error) {
	msg, err := b.events.Items[i].Outgoing()
	if err != nil {
		return nil, err
	}
	if b.toLog { // readers of the log may get the item's payload, and a wrapper of the publisher may change the message's
		msg.Payload = bytes.Clone(msg.Payload)
	}
	msg.SetContext(b.ctx)
	return msg, nil
}

func (b *batch) Wait(ctx context.Context) error { return b.events.Wait(ctx) }

func (b *batch) Leave() { b.events.Leave() }

func (b *batch) Report(i int, receipt event.Receipt, err error) {
	if err == nil || engine.IsRefusal(err) {
		b.answered.Store(true)
	}
	b.events.Report(i, receipt, err)
}
