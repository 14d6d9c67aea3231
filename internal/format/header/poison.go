package header

import "github.com/millrace-go/millrace/internal/database/postgres"

// A poison copy is a message that Watermill's PoisonQueue has published, or that was published again from there, as by a Requeuer.
// Its original is the event that failed first. All copies name that event, so retention can delete them in any order.

const (
	// PoisonedIDKey has the event_id of a poison copy's original. Other messages can inherit it, so check it with OriginalOf.
	PoisonedIDKey = "millrace_poisoned_id"
	// CopyPrefixKey has the IDPrefix of the copy itself, which distinguishes the copy from a message that has inherited its metadata.
	CopyPrefixKey = "millrace_copy_prefix"
	// FollowUpKey marks a message that has only inherited the keys of a poison copy. Its value is that message's topic, so the mark
	// no longer applies once PoisonQueue has moved the message.
	FollowUpKey = "millrace_follow_up_on"
	// PoisonedTopicKey is Watermill's key for the topic on which a message has failed.
	PoisonedTopicKey = "topic_poisoned"
)

// WasPoisoned reports whether the metadata has passed through Watermill's PoisonQueue. A dead-letter record has the same keys, but
// does not count, because the inbox keeps its event.
func WasPoisoned(metadata map[string]string) bool {
	return metadata[PoisonedTopicKey] != "" && !IsDeadLetterRecord(metadata)
}

// IsPoison reports whether a message on this topic is a poison message: it has failed on another topic, and waits here for a person or
// a Requeuer. In SQL, use {{poison}}.
func IsPoison(metadata map[string]string, topic string) bool {
	return WasPoisoned(metadata) && metadata[PoisonedTopicKey] != topic && (topic == "" || metadata[FollowUpKey] != topic)
}

// CopyPrefix begins the random id of each poison copy of an event. No index covers the outbox's metadata, so this lets its primary key
// find the copies of one event, and under "dead" those of all events. The result must never change.
//
// A derived id must be the same in every release, so it lacks this prefix. The table outbox_copy lists such copies.
func CopyPrefix(original string) string {
	digest := Digest(original)
	return "dead" + digest[:4] + "-" + digest[4:8] + "-8" + digest[8:11] + signature
}

// CopyID returns a random id for a poison copy. It has the form of AssignID, and the last 12 digits of the UUID.
func CopyID(original, uuid string) string { return CopyPrefix(original) + uuid[len(uuid)-12:] }

// IDPrefix returns a UUID without the last 12 digits, which a publisher may still replace.
func IDPrefix(id string) string { return id[:min(len(id), postgres.IDPrefixLength)] }

// OriginalOf returns the event_id of a poison copy's original. It returns "" if id and metadata are not those of a poison copy.
func OriginalOf(id string, metadata func(key string) string) string {
	if id == "" || metadata(CopyPrefixKey) != IDPrefix(id) {
		return ""
	}
	return metadata(PoisonedIDKey)
}
