package delivery

// This file tells a user's hooks and the trace how a delivery has ended. settle.go shows which hook each ending calls.

import (
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// Report tells the trace and the hooks what the inbox has made of an attempt, or of a member of a slice.
func (c *EffectConfig) Report(d *Delivery, outcome inbox.Outcome, err error) {
	var hook func(*message.Message)
	var name string
	switch {
	case outcome == inbox.Applied:
		hook, name = c.OnApplied, "OnApplied"
		d.trace.setOutcome("applied", "")
	case outcome == inbox.Duplicate:
		hook, name = c.OnDuplicate, "OnDuplicate"
		d.trace.setOutcome("duplicate", "")
	case errors.Is(err, inbox.ErrPayloadMismatch):
		hook, name = c.OnMismatched, "OnMismatched"
	}
	if hook != nil {
		guard.Hook(c.Logger, name, logKeysOf(d.event), func() { hook(d.Message) })
	}
}

// reportStored tells the trace and the hooks that the event is stored.
func (s *Settler) reportStored(d *Delivery, state, class string) {
	d.trace.setOutcome(state, class)
	d.Way.Stored(d, s, inbox.Disposition{State: state, Class: class})
}

// CallOnDisposed calls that hook, if there is one.
func (s *Settler) CallOnDisposed(d *Delivery, as inbox.Disposition) {
	if s.OnDisposed != nil {
		guard.Hook(s.Logger, "OnDisposed", logKeysOf(d.event), func() { s.OnDisposed(d.Message, as) })
	}
}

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
