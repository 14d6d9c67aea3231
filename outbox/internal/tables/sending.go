package tables

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// Sending is what an append to the log must know beyond a batch's messages: their rows, and the anchor under which those were read.
type Sending struct {
	Anchor string
	Items  []*engine.Item
	Sole   context.Context //nolint:containedctx // ends when another relay may send; nil if one may already
}

// ItemsOf returns the item of each message, up to the first message that has none. A wrapper of the publisher may pass only some
// of the batch's messages.
func (s Sending) ItemsOf(msgs []*message.Message) []*engine.Item {
	items := make([]*engine.Item, 0, len(msgs))
	for _, item := range s.Items {
		if len(items) < len(msgs) && item.IsRowOf(msgs[len(items)]) {
			items = append(items, item)
		}
	}
	return items
}

// Into returns a context for the batch.
func (s Sending) Into(ctx context.Context) context.Context {
	return transport.WithRows(ctx, s)
}

// SendingOf returns the value of Into, or the zero value.
func SendingOf(ctx context.Context) Sending {
	s, _ := transport.RowsOf(ctx).(Sending)
	return s
}
