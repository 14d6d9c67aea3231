package delivery

import (
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/activity"
)

// HookLimit gives each hook of a consumer the time limit of a handler, because a hook blocks its event's key as a handler does.
type HookLimit struct {
	Consumer string
	Activity *activity.Consumer
	Timeout  time.Duration
}

// Run calls a hook with a deadline on the message's context. A hook that ignores the deadline counts as a hanging handler.
func (h HookLimit) Run(msg *message.Message, hook func()) {
	record, _ := Locate(msg.Context())
	_, parked := inbox.ReplayedFromContext(msg.Context())
	defer h.Activity.Call(activity.Event{Event: LogKeys(msg, h.Consumer), Partition: record.Partition, Parked: parked}, h.Timeout).End()
	defer Limit(msg, h.Timeout).End()
	hook()
}
