// Package inbox is the inbox's engine. It takes, parks, claims and batches events, and owns their transactions and slots.
//
// The table inbox has one row for each consumer and event_id. Every transaction that ends a delivery inserts that row first, even
// for a dead letter. If the row exists already, the delivery is a duplicate and the effect does not run.
//
// The consumer's core (internal/delivery) and the public package inbox call this package. The public comments list all defaults
// and errors. An operator's commands are in internal/admin/inboxstore, which this package does not import.
//
// # Terms
//
// docs/reference/glossary.md has the public terms, such as parked, blocked, round and slice. The code of this package adds these:
//
//	effect     The work that a caller does in the inbox's transaction. Usually that is a handler with its middleware.
//	budget     The time that an effect may take: Limits.HandlerTimeout, or less if the caller's context ends sooner.
//	queued row A row that an effect has passed to event.QueueInsert. The inbox inserts it after the effect.
//	slot       The permission to use one of the pool's connections for effects.
//	take       To write an event's row as done, in the transaction of its effect. A new event's row is inserted, and a
//	           parked event's row is updated. An event that cannot be taken is a duplicate, or its key is blocked.
//	settle     To end a delivery without an effect, in a short transaction: for example, to park or to give up the event.
//	give up    To store an event as a dead letter, as Store.Bury does. The column deaths counts each time.
//	follower   A blocked event. It waits behind the parked event of its key.
//	release    To release a key is to make its first follower parked and due, or to unblock the key if it has none.
//	           In the logs, to release a parked event is to end its claim.
//	due        A parked event is due once its column due_at has passed.
//	pause      The wait of a parked event until it is due. A consumer's pause is another thing: an operator has stopped
//	           all its deliveries.
//	hold       A delay that keeps a refilled event from becoming due, while earlier events of its key may still arrive.
//	wake       To wake a parked event is to end its pause early, because an event with the same error has succeeded.
//	claim      A Subscriber's right to deliver a parked event, for a limited time. To renew a claim is to extend that time.
//	worker     A goroutine of a Subscriber that delivers one event at a time.
//	key's run  The events of one key that a Subscriber's worker delivers in a row.
//	sweep      A Subscriber's periodic search for keys that are blocked although they have no parked event.
//	member     One event of a transaction that several events share.
//	fall back  To leave a Batch, and run again in a transaction of Store.Once.
//	lost race  A statement has failed because of another transaction, for example in a deadlock or after lock_timeout.
//	replayed   Emitted by a Subscriber. Event.Replayed is set for every event from the inbox, not only in an operator's replay.
//	returned   Delivered as a dead-letter record that somebody has put back on the event's topic.
//
// # In which order to read the files
//
// The first three steps show how a single event is recognised as a duplicate, and how a failed event is stored.
//
//  1. event.go and store.go have the event that a Store is given, and the Store with its settings.
//  2. once.go lets one event take effect once. once_transaction.go has the commit, once_failure.go has the failures, and effect.go
//     has the call of the handler.
//  3. park.go lets a failed event wait. park_release_key.go lets its followers continue, and park_dead_letter.go gives it up.
//  4. subscriber.go delivers a parked event again. subscriber_subscription.go has the loop, and lists its parts. Continue with
//     subscriber_claim.go, subscriber_key_run.go and once_parked.go.
//  5. batch.go lets events share a transaction, and lists the files of a Batch. once_all.go uses the same transaction for a slice.
//
// Each other file adds one detail to the group whose prefix it has. The longer statements are in sql/, and each begins with a list
// of its parameters.
package inbox
