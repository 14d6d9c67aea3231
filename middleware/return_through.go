package middleware

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery"
)

// ReturnThrough names the publisher for the messages that a handler returns. Under a pipeline's Middleware, each handler that returns
// messages needs it:
//
//	router.AddHandler("bill", "orders", billing, "invoices", publisher, bill).AddMiddleware(middleware.ReturnThrough(publisher))
//
// The publisher gets the messages in the handler's transaction, as inside outbox.WithTx. They keep their UUIDs. Wrap the pipeline's
// Publisher in all your decorators, because returned messages miss the router's decorators, and any middleware in front of the
// transaction.
//
// Add ReturnThrough to the handler or to the router, on either side of Middleware. The innermost one counts. It also takes the place of
// Dedup.Outbox, and of the outbox of HandleWithEvents. A handler without a transaction ignores it.
//
// The handler's events fail and wait, and it runs no more until a restart, after one of these mistakes:
//   - It has returned messages under a pipeline's Middleware without ReturnThrough.
//   - The publisher is that of a broker, which would send before the commit. Watermill's publishers are refused before they send.
//     Inside a decorator, Millrace notices them only after the first call. The broker then has the messages of all running events.
//   - A decorator has dropped a message's context, or all messages of a call.
func ReturnThrough(publisher message.Publisher) message.HandlerMiddleware {
	return delivery.ReturnThrough(publisher)
}
