package delivery

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Looker returns one step of Watch, which takes the time from its caller.
func (t *NoTransaction) Looker() func(context.Context, time.Time) { return t.newStuckWatch().look }

// NackWith answers a message like a router with the pipeline's Middleware, whose handler has returned err.
func NackWith(msg *message.Message, err error) {
	if note, ok := msg.Context().Value(errorNoteKey{}).(*ErrorNote); ok {
		note.err.Store(&err)
	}
	msg.Nack()
}
