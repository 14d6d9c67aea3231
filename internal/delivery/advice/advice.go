// Package advice has the texts by which the consumer's core tells a user which setting to change.
//
// They name settings of the packages above the core, which the core itself does not know. Do not change a text that is part of an
// error, because stored dead letters are grouped by their errors.
package advice

import "fmt"

const (
	// Blocked is for a consumer that cannot store an event behind its key, and so gets it again and again.
	Blocked = "an earlier event waits in the inbox, for example after a refill or a replay, and this chain cannot store later ones: " +
		"add a DeadLetter with DB and read the inbox through a pipeline's Subscriber or inbox.NewSubscriber, " +
		"or find that event with millrace dlq keys and give it up with millrace dlq discard"

	// FollowUpsLost is for a retry that has published nothing, although a failed attempt has.
	FollowUpsLost = "those events were rolled back, and are lost if the retry has found a write outside the transaction: " +
		"write through the transaction of the message's context, or set NoTransaction in SubscriberWith"

	// NoOutbox is for returned messages without a publisher.
	NoOutbox = "the handler returned messages: set Dedup.Outbox to publish them in its transaction"

	// NoOutboxTopic is for returned messages without a topic.
	NoOutboxTopic = "the handler returned messages: set Dedup.OutboxTopic, or add it with a publish topic (HandleWithEvents)"

	// PoisonedAgain is for a handler of a poison topic, whose message is dropped as a duplicate.
	PoisonedAgain = "each poison message of an event has the same event_id, so this handler gets only the first: " +
		"if it needs them all, add Dedup to your other handlers instead of the router"

	// UseUUID is for a message without an event_id, whose UUID could serve as one.
	UseUUID = "put IDFromUUID first, or keep this handler out of Dedup"

	// LateTimeout is for an event whose context ends before each of its deliveries does.
	LateTimeout = "its context ends before each delivery does: move Timeout after Drain, and look at the subscriber's own limit"
)

// SharedRows returns the error for two handlers that read one topic as the same consumer.
func SharedRows(first, second any, consumer string) error {
	return fmt.Errorf("the handlers %q and %q are both the consumer %q, so each event reaches only one: "+
		"unless they do the same work, give each handler a Dedup with its own Consumer, and let one keep this name", first, second, consumer)
}
