// Package pgxtx writes and handles events in transactions of pgx, for programs that use pgxpool or sqlc.
//
// A service needs [Join] to write events and [Handler] to handle them. [Run] always begins a transaction of its own:
//
//	err := pgxtx.Run(ctx, pool, func(ctx context.Context, tx pgx.Tx) error {
//		// ... your statements on tx ...
//		return publisher.Publish("orders", pgxtx.InTx(ctx, event.New("order.paid", payload), tx))
//	})
//
// The publisher is an outbox.ContextPublisher. [NewPublisher] returns a publisher for one transaction instead.
//
// Relay and consumers take a *sql.DB, which [OpenDB] makes from a pool. A handler gets its transaction from [FromContext].
// The guarantees are the same as with database/sql.
package pgxtx
