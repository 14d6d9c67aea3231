package publishing

import (
	"context"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/nesting"
)

// holdErrorReply reports whether the call publishes requestreply's error reply to the command that is being handled, in that handler's
// transaction. It then leaves the reply to the consumer, which first undoes the handler's writes.
func (p *Publisher) holdErrorReply(topic string, messages []*message.Message) bool {
	if len(messages) != 1 { // requestreply publishes each reply alone
		return false
	}
	msg := messages[0]
	scope := nesting.HandlerOf(msg.Context())
	if scope == nil || scope.Handler.Replies == nil || scope.Ended() || !same(txcontext.From(scope), txOf(msg)) {
		return false
	}
	if !scope.Handler.Replies.Holds(msg.Metadata) {
		return false
	}
	held := copyWith(msg.Context(), msg)
	held.Payload = slices.Clone(msg.Payload)
	scope.Handler.Replies.Hold(func(ctx context.Context) error { return p.publish(topic, []*message.Message{copyInto(ctx, held)}) })
	return true
}
