package header

import "github.com/millrace-go/millrace/internal/database/postgres"

// A poison message is a message that Watermill's PoisonQueue has published, or that was published again from there, as by a Requeuer.
// Its original is the event that failed first. All poison messages name that event, so retention can delete them in any order.

const (
	// PoisonedIDKey has the event_id of a poison message's original. Other messages can inherit it, so check it with OriginalOf.
	PoisonedIDKey = "millrace_poisoned_id"
	// CopyPrefixKey has the IDPrefix of the poison message itself, which distinguishes it from a message that has inherited its metadata.
	CopyPrefixKey = "millrace_copy_prefix"
	// PoisonedTopicKey is Watermill's key for the topic on which a message has failed.
	PoisonedTopicKey = "topic_poisoned"
)

// WasPoisoned reports whether the metadata has passed through Watermill's PoisonQueue. A dead-letter record has the same keys, but
// does not count, because the inbox keeps its event.
//
// A follow-up with copied metadata counts too. Nothing tells it from a poison message that wraps its event, which must not be deleted.
func WasPoisoned(metadata map[string]string) bool {
	_, marked := metadata[PoisonedTopicKey]
	return marked && !IsDeadLetterRecord(metadata)
}

// FailedOn returns the topic on which a message has failed if it WasPoisoned, and otherwise "". PoisonQueue itself leaves that topic
// empty if the handler has replaced the message's context.
func FailedOn(metadata map[string]string) string {
	if !WasPoisoned(metadata) {
		return ""
	}
	return metadata[PoisonedTopicKey]
}

// CopyPrefix begins the random id of each poison message of an event. No index covers the outbox's metadata, so this lets its primary key
// find the poison messages of one event, and under "dead" those of all events. The result must never change.
//
// A derived id must be the same in every release, so it lacks this prefix. The table outbox_copy lists such messages.
func CopyPrefix(original string) string {
	digest := Digest(original)
	return "dead" + digest[:4] + "-" + digest[4:8] + "-8" + digest[8:11] + signature
}

// CopyID returns a random id for a poison message. It has the form of AssignID, and the last 12 digits of the UUID.
func CopyID(original, uuid string) string { return CopyPrefix(original) + uuid[len(uuid)-12:] }

// IDPrefix returns a UUID without the last 12 digits, which a publisher may still replace.
func IDPrefix(id string) string { return id[:min(len(id), postgres.IDPrefixLength)] }

// OriginalOf returns the event_id of a poison message's original. It returns "" if id and metadata are not those of a poison message.
func OriginalOf(id string, metadata func(key string) string) string {
	if id == "" || metadata(CopyPrefixKey) != IDPrefix(id) {
		return ""
	}
	return metadata(PoisonedIDKey)
}
