package header

import (
	"strings"
	"uuid"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// ReceivedKey repeats the event_id with which a message has arrived, if that id could be taken for a chosen one. It is in the
// metadata because only that survives every copy, also into an envelope. The outbox never stores it.
const ReceivedKey = "millrace_received"

const (
	uuidLength   = 36
	digestLength = 32
	// signature is the fourth group of each result of AssignID. It begins with the variant of a UUID.
	signature = "-a11d-"
)

// AssignID returns an event_id for an event whose publisher has chosen none. Such an id is recognisable wherever it is read. It is a
// UUID of version 8 with the time of a UUIDv7, the signature, and 12 random digits, which the caller may replace.
func AssignID() string {
	id := uuid.NewV7().String()
	return id[:14] + "8" + id[15:18] + signature + id[24:]
}

// isUnchosen reports whether id is from AssignID, or whether a subscriber has derived it. No caller has such an id before it receives it.
func isUnchosen(id string) bool {
	digest, derived := strings.CutPrefix(id, DerivedPrefix)
	return derived && len(digest) == digestLength || isAssigned(id)
}

func isAssigned(id string) bool {
	return len(id) == uuidLength && id[13:15] == "-8" && id[18:24] == signature
}

// GeneratedKey marks an event whose message had no event_id, if the id that it has got is not from AssignID. A follow-up's id is one: it
// must be the same in every release. The value is the id's IDPrefix, so the mark means nothing in metadata that is copied to another event.
const GeneratedKey = "millrace_generated_id"

// NoteGenerated makes IsGenerated true for the present event_id.
func NoteGenerated(metadata message.Metadata) {
	metadata[GeneratedKey] = IDPrefix(metadata[event.IDKey])
}

// IsGenerated reports whether a publisher has made the id for a message without one.
func IsGenerated(id string, metadata map[string]string) bool {
	return isAssigned(id) || len(id) == uuidLength && metadata[GeneratedKey] == IDPrefix(id)
}

// NoteReceived makes HasReceivedID true for the metadata that a handler gets, and for its copies.
func NoteReceived(metadata message.Metadata) {
	if id := metadata[event.IDKey]; id == "" || isUnchosen(id) {
		delete(metadata, ReceivedKey)
	} else {
		metadata[ReceivedKey] = id
	}
}

// HasReceivedID reports whether the event_id is that of a received message. It is false once the caller has set an id of its own.
func HasReceivedID(metadata message.Metadata) bool {
	id := metadata[event.IDKey]
	return isUnchosen(id) || id != "" && id == metadata[ReceivedKey]
}
