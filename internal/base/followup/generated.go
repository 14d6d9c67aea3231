package followup

import (
	"database/sql"
	"slices"
	"unsafe"
	"uuid"

	"github.com/ThreeDotsLabs/watermill/message"
)

const (
	idLength = 36
	idKey    = "event_id" // event.IDKey; that package imports this one
)

// NewID generates a UUIDv7 for event.New, and returns it twice: as the two halves of one string. That is how Generated recognises it.
// The value cannot tell, because a user may choose a UUIDv7 too. A mark in the metadata would be stored, and one in the context would
// be replaced.
func NewID() (messageUUID, eventID string) {
	id := uuid.NewV7().String()
	both := id + id
	return both[:idLength], both[idLength:]
}

// Generated reports whether a message still has the two results of NewID. A copy of the message has them too.
func Generated(messageUUID, eventID string) bool {
	return len(eventID) == idLength && messageUUID == eventID &&
		uintptr(unsafe.Pointer(unsafe.StringData(messageUUID)))+idLength == uintptr(unsafe.Pointer(unsafe.StringData(eventID))) //nolint:gosec // only compared
}

// SetGenerated makes id the message's UUID and event_id, in the form that Generated recognises.
func SetGenerated(msg *message.Message, id string) {
	both := id + id
	msg.UUID, msg.Metadata[idKey] = both[:len(id)], both[len(id):]
}

// HandBack gives each message the id that its copy has got in place of a generated one. Each publisher that passes on copies calls it
// afterwards, so that a handler finds the stored id in its own message.
func HandBack(messages, copies []*message.Message) {
	for i, msg := range messages {
		if msg != nil && copies[i].UUID != msg.UUID && hasGenerated(msg) && hasGenerated(copies[i]) {
			SetGenerated(msg, copies[i].UUID)
		}
	}
}

func hasGenerated(msg *message.Message) bool { return Generated(msg.UUID, msg.Metadata[idKey]) }

// HasLeft reports whether a follow-up is published again outside its handler: msg has a derived id, but tx is not a handler's
// transaction. tx may be nil.
func HasLeft(tx *sql.Tx, msg *message.Message) bool {
	const version = 14 // the index of a UUID's version digit: NewID makes 7, and a derived id has 5
	if !hasGenerated(msg) || msg.UUID[version] == '7' {
		return false
	}
	_, inHandler := completers.Load(tx)
	return !inHandler
}

// renewLeft replaces each message that HasLeft by a copy with a new id. Under its own id, it would wait for its handler's transaction.
func renewLeft(tx *sql.Tx, messages []*message.Message) []*message.Message {
	hasLeft := func(msg *message.Message) bool { return msg != nil && HasLeft(tx, msg) }
	if !slices.ContainsFunc(messages, hasLeft) {
		return messages
	}
	renewed := slices.Clone(messages)
	for i, msg := range messages {
		if hasLeft(msg) {
			renewed[i] = msg.CopyWithContext()
			renewed[i].UUID, renewed[i].Metadata[idKey] = NewID()
		}
	}
	return renewed
}
