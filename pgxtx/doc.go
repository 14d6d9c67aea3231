// Package pgxtx writes and handles events in pgx transactions, for programs that use pgxpool or sqlc.
//
// A service needs [Join] to write events and [Handler] to handle them:
//
//	err := pgxtx.Join(ctx, p.Pool(), func(ctx context.Context, tx pgx.Tx) error {
//		// ... your statements on tx ...
//		return paid.Publish(ctx, p.Outbox(), payment)
//	})
//	err = p.Consume("billing", handlers.ConsumerConfig{}, paid.On(pgxtx.Handler(bill)))
//
// Without a declaration, [InTx] attaches the transaction to a message, and [NewPublisher] returns a publisher for one transaction.
//
// Relay and consumers take a *sql.DB, which [OpenDB] makes from a pool. A handler gets its transaction from [FromContext].
// The guarantees are the same as with database/sql.
package pgxtx
