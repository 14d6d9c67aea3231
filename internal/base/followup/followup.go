// Package followup lets middleware.Dedup complete the events that a handler writes to the outbox, its follow-ups.
//
// A publisher may know nothing of a handler but its transaction, so the transaction is the key.
package followup

import (
	"database/sql"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
)

// NextVersion is the aggregate_version of an event that a declaration has made. The outbox replaces it by the aggregate's next version.
const NextVersion = "next"

// completers has a func(topic string, msg *message.Message) for each *sql.Tx in which such a handler is running. The handlers of a
// batch run one after the other. It is global because outbox.NewPublisher gets only a transaction.
var completers sync.Map

// Begin makes Complete call complete for the events of tx, until End.
func Begin(tx *sql.Tx, complete func(topic string, msg *message.Message)) {
	completers.Store(tx, complete)
}

// End reverses Begin.
func End(tx *sql.Tx) { completers.Delete(tx) }

// Complete returns the messages to write in tx. Between Begin and End they are copies, and the caller's messages get only their new ids.
// Elsewhere they stay as they are, unless a handler has published them already.
func Complete(tx *sql.Tx, topic string, messages []*message.Message) []*message.Message {
	found, _ := completers.Load(tx)
	complete, ok := found.(func(string, *message.Message))
	if !ok {
		return renewLeft(tx, messages)
	}
	copies := make([]*message.Message, len(messages))
	for i, msg := range messages {
		if msg != nil { // the outbox reports a nil message
			copies[i] = msg.CopyWithContext()
			complete(topic, copies[i])
		}
	}
	HandBack(messages, copies)
	return copies
}
