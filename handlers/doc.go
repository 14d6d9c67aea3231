// Package handlers declares events, and turns plain functions into Watermill handlers. They run in the transaction of middleware.Dedup,
// so your writes and the inbox row commit together.
//
// A service needs [Event], [ConsumerConfig], [Registrar] and [EventFromContext]. For a pgx.Tx, wrap your function in pgxtx.Handler.
// [CQRSEvent], [CQRSCommand] and [Marshaler] connect Watermill's cqrs.
//
//	var orderPaid = handlers.Event[OrderPaid]{Topic: "orders", Type: "order.paid"}
//
//	err := orderPaid.Publish(ctx, p.Outbox(), OrderPaid{Order: "4711"})
//	err = p.Consume("billing", handlers.ConsumerConfig{}, orderPaid.On(bill))
//
// Without a declaration, [JSON], [Proto] and [Raw] give your function the payload, and [ByType] chooses a handler by event type.
// [CloudEventData] unwraps CloudEvents of either mode, and [Upcasters] converts old payload versions.
//
// Inside a handler, [Projection] stops a late version from overwriting a newer one, and [Sequence] detects missing versions.
// [External] records calls to other systems, so a retry does not repeat them.
//
// An error that no retry can fix, such as an undecodable payload, is permanent. Its event becomes a dead letter at once.
package handlers
