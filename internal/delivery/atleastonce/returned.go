package atleastonce

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/base/txcontext"
)

// LinkReturned makes the messages that a handler returns follow-ups of its event, even if they lack its context. The router publishes
// them. Their metadata stays as it is, because the handler's publisher may not lead to the outbox.
func LinkReturned(handler context.Context, returned []*message.Message) {
	cause := txcontext.CauseOf(handler)
	for _, msg := range returned {
		if msg != nil && txcontext.CauseOf(msg.Context()) != cause {
			msg.SetContext(txcontext.WithNoTransaction(msg.Context(), *cause))
		}
	}
}
