// Package middleware makes a handler's effect happen once, and keeps failed events where you can inspect them. Each middleware
// works alone on any Watermill router.
//
// Prefer a pipeline's Middleware, which replaces the chain below. A chain that you build yourself needs [Dedup], [Recoverer], [Retry]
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
// # How your chain differs from a pipeline's Middleware
//
//   - Without DeadLetter.Park, a failing event becomes a dead letter after about 0.7 s, where Watermill would redeliver it for ever.
//     400 rounds last about a day.
//   - The pipeline's settings for handlers, such as Retry, Isolation and Schema, do not reach your chain. Set them on the middleware.
//   - The chain applies to every handler of the router, except Watermill's forwarder. For plain messages of other subscribers, put
//     [IDFromUUID] first.
//   - Watermill's Retry works too, but it also retries permanent errors, event.RetryAfter and blocked events.
//   - Put Watermill's Timeout after Drain, and set ResetContextOnRetry in Watermill's Retry. Otherwise a failed event can be delivered
//     again without end. Put Watermill's CircuitBreaker before DeadLetter, which would otherwise store good events as failed.
//
// # If you keep watermill-kafka's subscriber
//
// You give up parking, replays, refills, parallel keys, Health and the subscriber's metrics. You also give up stored offsets, which
// reconciliation needs to find a lost effect. Put [IDFromUUID] first, name the group like the handler, and reset the group yourself
// after a restore: see docs/production/restore.md#without-stored-offsets.
//
// Do not replay, refill or park events, also not with event.RetryAfter. Nothing delivers such an event, and it blocks its key until
// you change to a pipeline's Subscriber or discard the event.
//
// When you change, give Subscriber the name of your inbox rows: Dedup.Consumer, or else the handler's name. If the chain lacked
// IDFromUUID, let it finish its topics first, because Subscriber knows plain messages by their UUIDs.
//
// # If you keep Watermill's PoisonQueue
//
// You give up parking, and the commands and alerts for dead letters. Retention keeps each poisoned event. Put [Drain] after the
// PoisonQueue. Use PoisonQueueWithFilter, and exclude errors for which inbox.IsInfrastructure is true. Otherwise a shutdown or an
// outage poisons good events.
package middleware
