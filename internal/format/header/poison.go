package header

import "strings"

// A poison copy is a message that Watermill's PoisonQueue has published, or that was published again from there, as by a Requeuer.
// Its original is the event that failed first. All copies name that event, so retention can delete them in any order.

const (
	// PoisonedIDKey has the event_id of a poison copy's original. Other messages can inherit it, so check it with OriginalOf.
	PoisonedIDKey = "millrace_poisoned_id"
	// PoisonedTopicKey is Watermill's key for the topic on which a message has failed.
	PoisonedTopicKey = "topic_poisoned"
)

// CopyPrefix begins the id of each poison copy of an event. No index covers the outbox's metadata, so this lets its primary key find
// the copies of one event, and under "dead" those of all events. The result must never change.
func CopyPrefix(original string) string {
	digest := Digest(original)
	return "dead" + digest[:4] + "-" + digest[4:8] + "-8" + digest[8:11] + signature
}

// CopyID returns the id of a poison copy. It has the form of AssignID, and the last 12 digits of the UUID.
func CopyID(original, uuid string) string { return CopyPrefix(original) + uuid[len(uuid)-12:] }

// OriginalOf returns named, which is a value of PoisonedIDKey, if id is that of a poison copy of this event. Otherwise it returns "".
func OriginalOf(id, named string) string {
	if named == "" || !strings.HasPrefix(id, CopyPrefix(named)) {
		return ""
	}
	return named
}
