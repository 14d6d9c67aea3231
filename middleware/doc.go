// Package middleware makes a handler's database writes happen once for each event, and keeps failed events where you can inspect them.
// It records both in a table, the inbox. Each middleware works alone on any Watermill router. Package pipeline defines the terms.
//
// A pipeline's Middleware does the work of the whole chain below. A chain that you build yourself needs [Dedup], [Recoverer], [Retry]
// and [DeadLetter], and takes its subscribers from the pipeline's Subscriber. Use this order, outermost first:
//
//	router.AddMiddleware(
//		middleware.Drain,                                                  // a shutdown is not a failure
//		middleware.DeadLetter{DB: db, Publisher: outboxPublisher}.Middleware, // stores a failed event
//		middleware.Retry{}.Middleware,                                     // a few attempts in place
//		middleware.Timeout(30*time.Second),                                // for each attempt
//		middleware.Recoverer,                                              // a panic is an error
//		middleware.Dedup{DB: db, Outbox: outboxPublisher}.Middleware,      // one transaction: inbox row, effect, new events
//	)
//
// Add your own middleware before these to see each delivery once. Add it after them to see each attempt, inside the transaction.
// For spans, add [Trace] after Drain. If you also use Watermill's middleware, call [CheckOrder].
//
// [Retry] covers failures that last seconds. For longer failures, set DeadLetter.Park. A failed event is then parked: it waits in the
// inbox, and only later events with the same record key wait for it. A pipeline's Subscriber runs it through the same chain again,
// until it takes effect or becomes a dead letter. Parking needs a database. Without DB, [DeadLetter] works like Watermill's poison
// queue.
//
// There are three kinds of errors:
//   - A permanent error (event.Permanent) is not retried, and makes a dead letter at once.
//   - An infrastructure error (inbox.IsInfrastructure) is usually not the event's fault. So an outage never makes a dead letter. If one
//     event keeps causing the error, as with a deadlock, [DeadLetter] parks this event.
//   - Every other error is transient, and is retried.
//
// Without DeadLetter.Park, a failing event soon becomes a dead letter. docs/guides/middleware.md#build-the-chain-yourself lists the other
// differences from a pipeline's Middleware, and the rules for keeping watermill-kafka's subscriber or PoisonQueue.
package middleware
