package pipeline

import "github.com/ThreeDotsLabs/watermill/message"

// Publisher returns the replacement for a long-lived Watermill publisher. It writes to the outbox, and the relay sends the events.
// It is safe for concurrent use, does not change your messages, and its Close does nothing. Watermill's forwarder.NewPublisher,
// PoisonQueue, Requeuer and FanIn work with it. Use Outbox where a missing transaction or a repeated id must be an error.
//
// # Transactions
//
// If the message's context has a transaction, Publish writes in that, and fails once that transaction has ended. Attach your own
// transaction with event.InTx, and roll it back if Publish fails.
//
// Otherwise Publish commits all its messages by itself within 10 s, even if their context was cancelled. That needs a connection of
// the pipeline's pool. Such a Publish is still a dual write: your rows can commit without the event, or the event without your rows.
//
// If that connection is lost, Publish tries another. After outbox.ErrOutcomeUnknown, the events may have committed, or may still commit.
//
// Publish logs each error that it returns. Like watermill-kafka, it refuses an invalid topic, a record that is too large, and the
// metadata key _watermill_message_uuid.
//
// # Ids
//
// Each Publish is a new event with a new event_id, also of the same message. The message's UUID may repeat, and arrives unchanged,
// as with outbox.WithEventIDs. New ids are UUIDs of version 8. Only in a handler's transaction does DeriveEventIDs derive them instead.
//
// An event_id that you have set is chosen, and stays. The id of event.New counts as chosen too. If the outbox still has an event
// with that id, topic and payload, Publish writes nothing and returns nil. If another event has the id, or event.ValidateID refuses
// it, the event gets a new id, and yours moves to the metadata millrace_chosen_id. Only the first such case is logged.
//
// An event_id that was copied from a received message is not chosen, so a handler may copy metadata, or publish the message that it
// got. The copy needs no context. Publisher knows its own ids and derived ids by their form. For any other id, the pipeline's consumers
// add the metadata millrace_received, which the outbox never stores. Consumers with a transaction do so only after the first call of
// Publisher. From a listener or another subscriber, such an id counts as chosen, but a message that PoisonQueue has taken is always
// written.
//
// # Poison copies
//
// A message that PoisonQueue has taken names the failed event in the metadata millrace_poisoned_id.
// The same holds if you publish that message again with its UUID or its payload, as Requeuer does, and choose no id. Traces and erasure
// follow that link. If the failed event is erased, Publish leaves the message out.
//
// # Metadata
//
// All other metadata arrives unchanged, also a reserved key that does not parse, and an aggregate version that the outbox has already.
// Searches and erasure by aggregate do not find those two kinds of event. A valid deliver_at, or a delay of Watermill's, delays the
// event.
//
// Bytes that are not text are stored in Base64, and the relay restores them. If Debezium, a relay with PackMetadata, a repair or a
// relay of release 0.8.0 sends the event, only Millrace's consumers restore them.
//
// # Keys and order
//
// The key is the metadata partition_key, or else aggregate_id. If your marshaler has set keys, put outbox.WithKeys directly around
// Publisher. Its function then decides for every event.
//
// Events without a key use all partitions. With several shards or a derived id, they cost one more statement in each call.
//
// If the outbox has one shard, each partition gets its events in the order of their Publish calls. With several shards, that holds
// only among the events of one key, and among those without a key whose id Publisher makes. Outbox makes no such ids, and it writes the
// messages that a handler with a transaction returns.
//
// Transactions that are open at the same time have no order. Later events can overtake one that is delayed, refused by the broker or
// resent. A relay with Parallelism keeps only the order of each key. docs/guides/versions-and-order.md lists all exceptions.
//
// # Jobs
//
// A job may publish and end. While Run lasts, Close first waits up to CloseTimeout until these events are sent, and logs those that
// remain for the next relay. It does not wait for delayed or parked events, with ConsumeOnly, or while Debezium is the carrier. The end of
// Run's context stops the relay without that wait, so call Close before you cancel it. If the broker is down, Close can take twice
// CloseTimeout, because the relay then waits for its events in flight.
func (p *Pipeline) Publisher() message.Publisher { return p.router.Publisher() }
