// Package event creates and reads events. An event is an ordinary Watermill *message.Message with its identity in the metadata.
//
// With the declarations of package handlers, a service needs only attributes such as [Tenant], and the errors [Permanent] and
// [RetryAfter]:
//
//	err := paid.Publish(ctx, p.Outbox(), payment, event.Tenant("acme"))
//
//	// In a handler, if no retry can help:
//	return event.Permanent(err)
//
// Without a declaration, [New] builds a message, [InTx] attaches your transaction to it, and [Parse] reads its metadata.
// The message's context carries its transaction ([TxFromContext]) and its origin ([DeliveryFromContext]). A handler marks errors
// with [Permanent] and [Classify]. The other library packages build on this package.
package event
