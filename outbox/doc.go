// Package outbox writes events in your own PostgreSQL transaction and relays them after it has committed.
// An event exists if and only if its transaction commits.
//
// Choose a publisher by the code that you have. docs/guides/write-events.md compares them.
//
//   - Keep watermill-sql's publisher on your transaction, with [SchemaAdapter].
//   - Replace any other Watermill publisher by the pipeline's Publisher. Without a transaction, it commits by itself.
//   - Use the pipeline's Outbox where a missing transaction or a repeated id must be an error.
//   - In new code with typed payloads, publish a declaration of package handlers to that Outbox.
//
// [JoinTx] begins or joins a transaction, and puts it into the context. The pipeline's Publisher and Outbox find it there:
//
//	err := outbox.JoinTx(ctx, p.DB(), func(ctx context.Context, tx *sql.Tx) error {
//		if _, err := tx.ExecContext(ctx, "update orders set paid = true where id = $1", order); err != nil {
//			return err
//		}
//		return p.Publisher().Publish("orders", message.NewMessageWithContext(ctx, watermill.NewUUID(), payload))
//	})
//
// Without a pipeline, [NewContextPublisher] returns the outbox's publisher.
// For a pgx transaction, use package pgxtx.
//
// Create the tables with package migrations first. An event's row is not updated after it is written, unless package erasure removes
// its content. With the default settings, everything here works behind a pooler in transaction mode.
//
// # For relays and operators
//
// A service can skip the rest. [Subscriber] is the relay, which reads committed events so that they can be sent. Package forwarder runs
// it for you. Package admin counts events, pauses topics and repairs the events that could not be sent, as the command and the
// console do. The comments of both use these words:
//   - An event's position is its number in the outbox. Its aggregate is the business object that it is about, such as one order.
//   - A shard is a part of the outbox. One relay at a time owns it, under a lease that the relay must keep renewing.
//   - A receipt records that the broker has acknowledged an event.
//   - A parked event is set aside unsent, for example because the broker refused it or it is not due yet.
//   - A quarantined event is a parked event that the relay has given up. It waits for an operator.
//   - A held topic takes no events for now, for example because it is missing. Its events wait in the outbox.
//   - The audit is the table that records what operators have changed.
package outbox

// The names of the files say whom they serve.
//
// The flow of an event:
//
//	write*                  transactions, publishers, versions and timers
//	relay*                  the Subscriber, whose loop is in relay_session.go
//	tables*                 versions and lookups by schema
//	connector*, reconnect*  connections that follow a failover

// An operator can change a parked event or pause a topic while the relay runs, and the relay must notice that. So the operator's
// transaction raises the counter outbox_control.version. Each of the relay's reads also returns that counter. If it has changed, the relay
// reloads the pauses and blocked keys, and repeats the read.
//
// Each parked row also has a revision number, which an operator's change raises. The relay records a failure in the row only if that
// number has not changed since the relay read the row.
//
// An operator cannot discard a pending event directly, because the relay may be sending it. The operator inserts a request instead. The
// relay lets the topic's running batches end, and starts no others. It then discards the event, unless the event was sent.
