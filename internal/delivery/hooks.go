package delivery

import (
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/inbox"
)

// HookLimit gives each hook of a consumer the time limit of a handler, because a hook blocks its event's key as a handler does.
type HookLimit struct {
	Consumer string
	Activity *activity.Consumer // shows a running hook to Health
	Timeout  time.Duration
}

// Run calls a hook with a deadline on the message's context. If the hook ignores the deadline, Health reports it like a handler that hangs.
func (h HookLimit) Run(msg *message.Message, hook func()) {
	record, _ := Locate(msg.Context()) // where the broker has the message
	_, parked := inbox.ReplayedFromContext(msg.Context())
	watched := activity.Event{Event: LogKeys(msg, h.Consumer), Partition: record.Partition, Parked: parked}
	span := h.Activity.Call(watched, h.Timeout)
	defer span.End()
	limit := Limit(msg, h.Timeout)
	defer limit.End()
	hook()
}
