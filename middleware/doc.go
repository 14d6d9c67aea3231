// Package middleware makes a handler's effect happen once, and keeps failed events where you can inspect them. Each middleware
// works alone on any Watermill router.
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
// [Retry] covers failures that last seconds. For longer failures, set DeadLetter.Park. A parked event blocks only its own record
// key. A pipeline's Subscriber runs it through the same chain again, until it takes effect or becomes a dead letter. Parking needs a
// database. Without DB, [DeadLetter] works like Watermill's poison queue.
//
// An error is permanent (event.Permanent), infrastructure (inbox.IsInfrastructure) or else transient. An outage never
// makes a dead letter. [DeadLetter] parks an event that keeps causing an infrastructure error itself.
//
// Without DeadLetter.Park, a failing event soon becomes a dead letter. docs/guides/middleware.md#build-the-chain-yourself lists the other
// differences from a pipeline's Middleware, and the rules for keeping watermill-kafka's subscriber or PoisonQueue.
package middleware
