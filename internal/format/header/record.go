package header

import (
	"strings"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
)

// DerivedPrefix begins each id that a consumer derives from a record.
const DerivedPrefix = "derived:"

// IsOwnID reports whether id is an event_id that the producer has set. Package kafka derives an id for a record without one.
func IsOwnID(id string, d event.Delivery, payload []byte) bool {
	derived := strings.HasPrefix(id, DerivedPrefix) && id == DeriveID(d, payload) // the prefix spares most events the hash
	return id != "" && !derived
}

// PoisonedConsumerKey names the consumer that has written a dead-letter record.
const PoisonedConsumerKey = "consumer_poisoned"

// IsDeadLetterRecord reports whether the metadata is that of a dead-letter record.
func IsDeadLetterRecord(metadata map[string]string) bool {
	id := metadata[event.IDKey]
	return metadata[event.OriginalIDKey] != "" && strings.HasPrefix(id, DeadLetterPrefixOf(metadata[PoisonedConsumerKey])) && naming.ValidateID(id) == nil
}

// MayShareID reports whether another record with the same id and payload can be another event. That is so if no producer has chosen
// the id, because metadata is copied. It also holds for a message that Watermill's PoisonQueue has taken, which keeps its id on the
// poison topic and on its way back.
func MayShareID(id string, metadata map[string]string) bool {
	return strings.HasPrefix(id, DerivedPrefix) || FailedOn(metadata) != ""
}

// CopiedAdvice ends the error about a repeated event_id if MayBeCopied is true.
const CopiedAdvice = " (the message's UUID differs from its event_id: if its metadata was copied from another message, delete event_id from the copy)"

// MayBeCopied reports whether a message may have the event_id of another, as a new message with copied metadata has.
func MayBeCopied(uuid, id string) bool { return uuid != "" && uuid != id }

// ErasedKey marks the stored metadata of an event whose content was removed by package erasure. It is never sent.
const ErasedKey = "millrace_erased"

// OtherHeadersKey keeps the Kafka headers of a parked event or dead letter that do not fit into metadata. If a header's name
// repeats, it keeps all values but the last. It also keeps the headers that were lost because the record could not be decoded. It
// is a JSON array of {"name", "value"} in the record's order. A name or value that is not text is {"base64": ...}.
const OtherHeadersKey = "other_headers"
