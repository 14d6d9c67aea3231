// Package event creates and reads events. An event is an ordinary Watermill *message.Message with its identity in the metadata.
//
// A service needs [New], [InTx] and [Permanent]. With the declarations of package handlers, it needs only the last.
//
//	msg := event.New("order.paid", payload, event.Aggregate("order", "4711", 3))
//	err := publisher.Publish("orders", event.InTx(ctx, msg, tx))
//
//	// In a handler:
//	e, err := event.Parse(msg)
//	if err != nil {
//		return event.Permanent(err)
//	}
//
// The message's context carries its transaction ([TxFromContext]) and its origin ([DeliveryFromContext]). A handler marks errors
// with [Permanent] and [Classify]. The other library packages build on this package.
package event
