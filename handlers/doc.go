// Package handlers declares events, and routes them to your functions. A handler's writes commit together with the record that its
// event was handled, so each event takes effect once. A Watermill handler with [ConsumerConfig.NoTransaction] instead runs at least once,
// and duplicates are dropped.
//
// Declare each type of event once, as an [Event]. An aggregate is the business object that an event is about, such as one order. The
// events of one aggregate arrive in order:
//
//	var paid = handlers.Event[Payment]{
//		Topic: "orders", Type: "order.paid",
//		Aggregate: "order", AggregateID: func(p Payment) string { return p.Order },
//	}
//
// # Write
//
// [Event.Publish] writes an event in the context's transaction. [Event.Schedule] sets a timer for a later one, and [Event.Cancel]
// removes that timer. Here p is from pipeline.Open:
//
//	err := p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
//		if _, err := tx.ExecContext(ctx, "update orders set paid = true where id = $1", payment.Order); err != nil {
//			return err
//		}
//		if err := paid.Publish(ctx, p.Outbox(), payment); err != nil {
//			return err
//		}
//		return reviewDue.Schedule(ctx, p.Outbox(), payment.Order, time.Now().Add(24*time.Hour), payment)
//	})
//
// [Event.Every] publishes an event by a cron expression.
//
// # Handle
//
// A route gives one type of event to one of your functions. A consumer is a name with a list of routes. Add it to a [Registrar], which
// is your pipeline or the test kit:
//
//	bill := func(ctx context.Context, tx *sql.Tx, p Payment) error { ... }              // write through tx
//	send := func(ctx context.Context, key string, p Payment) (Receipt, error) { ... }   // pass key as the idempotency key
//	keep := func(ctx context.Context, tx *sql.Tx, p Payment, r Receipt) error { ... }
//
//	err = p.Consume("billing", handlers.ConsumerConfig{}, paid.On(bill))
//	err = p.Consume("mail", handlers.ConsumerConfig{HandlerTimeout: 4 * time.Second}, handlers.Call(paid, "receipt", send, keep))
//
// Choose the route by what your function does:
//   - [Event.On] writes to your database.
//   - [Call] calls another system, such as an HTTP API, outside any transaction. It has retries and a circuit breaker.
//   - [Event.OnSlice] writes many events with one statement, for throughput.
//
// [Event.Listen] runs a function in every replica, for example to clear a cache. [ConsumerConfig] sets retries, time limits and a rate
// limit.
//
// If your function returns an error marked with event.Permanent, or the payload cannot be decoded, the event becomes a dead letter at
// once: it is stored for an operator, and not retried. Package pipeline defines the other terms, such as inbox and parked.
//
// Inside a handler, [EventFromContext] returns the event's id and version. [Projection] stops a late version from overwriting a newer
// one, and [Sequence] detects missing versions. For a pgx.Tx, wrap your function in pgxtx.Handler.
//
// # For existing Watermill code
//
// A new service can skip the rest. [CQRS] gives the processors of Watermill's cqrs their subscribers, and [CQRSKey] or [CQRSKeyField]
// gives a bus's messages their keys. [CQRSEvent], [CQRSCommand] and [Marshaler] connect cqrs to Consume and to declarations.
// [JSON], [Proto], [Raw], [ByRoute], [Upcasters] and [CloudEventData] serve messages without a declaration. [External] makes a call from
// inside a handler.
package handlers
