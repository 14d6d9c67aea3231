package middleware

import (
	"cmp"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/pause"
)

// unlessPaused makes deliveries wait while their consumer is paused. The message stays unanswered, so the subscriber keeps its
// place and its group, and the wait uses up no attempt, connection or crash note.
func (d DeadLetter) unlessPaused(h message.HandlerFunc) message.HandlerFunc {
	if d.DB == nil {
		return h
	}
	pauses := pause.Of(d.DB, d.Schema)
	return func(msg *message.Message) ([]*message.Message, error) {
		if pauses.Free() {
			return h(msg)
		}
		ctx := msg.Context()
		if _, claimed := inbox.ReplayedFromContext(ctx); claimed { // the claim has looked at the pause
			return h(msg)
		}
		if !pauses.Wait(ctx, event.Stopping(ctx), d.DB, cmp.Or(d.Consumer, message.HandlerNameFromCtx(ctx))) {
			return nil, errStopping
		}
		return h(msg)
	}
}
