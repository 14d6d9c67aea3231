// Package handlers turns plain functions into Watermill handlers. They run in the transaction of middleware.Dedup, so your writes
// and the inbox row commit together.
//
//	router.AddConsumerHandler("order-projection", "orders", subscriber,
//		handlers.JSON(func(ctx context.Context, tx *sql.Tx, e OrderPaid) error {
//			return projection.Apply(ctx, tx, e)
//		}))
//
// [JSON], [Proto] and [Raw] give your function the payload. [ByType] chooses a handler by event type. [CloudEventData] unwraps
// CloudEvents of either mode, and [Upcasters] converts old payload versions. For a pgx.Tx, wrap your function in pgxtx.Handler.
//
// Inside a handler, [Projection] stops a late version from overwriting a newer one, and [Sequence] detects missing versions.
// [External] records calls to other systems, so a retry does not repeat them.
//
// An error that no retry can fix, such as an undecodable payload, is permanent. Its event becomes a dead letter at once.
package handlers
