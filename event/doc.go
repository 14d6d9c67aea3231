// Package event creates and reads events. An event is an ordinary Watermill *message.Message with its identity in the metadata.
//
// If you declare your events with handlers.Event, you need little from this package: attributes such as [Tenant] when you publish, and
// [Permanent] or [RetryAfter] to mark a handler's error:
//
//	err := paid.Publish(ctx, p.Outbox(), payment, event.Tenant("acme"))
//
//	// In a handler, if no retry can help:
//	return event.Permanent(err)
//
// Without a declaration, [New] builds a message, [InTx] attaches your transaction to it, and [Parse] reads its metadata. The message's
// context carries its transaction ([TxFromContext]) and its origin ([DeliveryFromContext]). A handler marks errors with [Permanent] and
// [Classify]. The other library packages build on this package. Package pipeline defines the terms, such as outbox, relay and parked.
package event
