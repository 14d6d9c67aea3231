// Package followup lets middleware.Dedup complete the events that a handler writes to the outbox, its follow-ups.
//
// A publisher may know nothing of a handler but its transaction, so the transaction is the key.
package followup

import (
	"database/sql"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/base/txcontext"
)

// NextVersion is the aggregate_version of an event that a declaration has made. The outbox replaces it by the aggregate's next version.
const NextVersion = "next"

// A Completer completes the follow-ups of one run of a handler.
type Completer interface {
	// Complete changes a follow-up just before the outbox stores it.
	Complete(topic string, msg *message.Message)
	// Reserve takes the id that Complete would derive for msg now. Complete then keeps that id.
	Reserve(topic string, msg *message.Message) (id string)
}

// completers has a Completer for each *sql.Tx in which such a handler is running. The handlers of a
// batch run one after the other. It is global because outbox.NewPublisher gets only a transaction.
var completers sync.Map

// Begin makes Complete and Reserve use c for the events of tx, until End.
func Begin(tx *sql.Tx, c Completer) { completers.Store(tx, c) }

// End reverses Begin.
func End(tx *sql.Tx) { completers.Delete(tx) }

// Complete returns the messages to write in tx. Between Begin and End they are copies, and the caller's messages get only their new ids.
// Elsewhere they stay as they are, unless a handler has published them already.
func Complete(tx *sql.Tx, topic string, messages []*message.Message) []*message.Message {
	c := completerOf(tx)
	if c == nil {
		return renewLeft(tx, messages)
	}
	copies := make([]*message.Message, len(messages))
	for i, msg := range messages {
		if msg != nil { // the outbox reports a nil message
			copies[i] = msg.CopyWithContext()
			c.Complete(topic, copies[i])
		}
	}
	HandBack(messages, copies)
	return copies
}

// Reserve replaces the generated id of msg by its derived one, if its context carries the transaction of a running handler.
func Reserve(topic string, msg *message.Message) {
	ctx := msg.Context()
	// In a batch, the transaction of a handler that has returned belongs to another event.
	if scope := txcontext.ScopeOf(ctx); scope != nil && scope.Ended() {
		return
	}
	if c := completerOf(txcontext.From(ctx).SQL); c != nil && hasGenerated(msg) {
		SetGenerated(msg, c.Reserve(topic, msg)) // it still counts as generated, so a copy in another transaction gets an id of its own
	}
}

func completerOf(tx *sql.Tx) Completer {
	found, _ := completers.Load(tx)
	c, _ := found.(Completer)
	return c
}
