package followup

import (
	"database/sql"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/base/txcontext"
)

// A Filter returns the messages that the outbox in schema lacks.
type Filter func(tx txcontext.Tx, schema string, messages []*message.Message) ([]*message.Message, error)

// again is the key of a transaction's Filter among the completers. End leaves it, because a slice's handler needs it too.
type again struct{ tx *sql.Tx }

// BeginAgain says that tx handles an event again, until end is called.
func BeginAgain(tx *sql.Tx, unwritten Filter) (end func()) {
	completers.Store(again{tx}, unwritten)
	return func() { completers.Delete(again{tx}) }
}

// Unwritten returns the completed messages that tx must write. These are all, unless tx handles an event again.
func Unwritten(tx txcontext.Tx, schema string, messages []*message.Message) ([]*message.Message, error) {
	found, _ := completers.Load(again{tx.SQL})
	if unwritten, ok := found.(Filter); ok {
		return unwritten(tx, schema, messages)
	}
	return messages, nil
}
