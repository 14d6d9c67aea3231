package guides

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// txKey is the context key under which an application's repositories look for their transaction.
type txKey struct{}

// ShareTransaction lets those repositories write in the transaction of the inbox.
func ShareTransaction(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()
		if tx, ok := event.TxFromContext(ctx); ok {
			msg.SetContext(context.WithValue(ctx, txKey{}, tx))
			defer msg.SetContext(ctx) // the next attempt has another transaction
		}
		return next(msg)
	}
}
