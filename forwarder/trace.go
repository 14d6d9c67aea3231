package forwarder

import (
	"cmp"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// sends holds each recorded send, by the index of its message. It is nil if no send is recorded.
type sends map[int]guard.Step

func (p *batchPublisher) startSends(topic string, msgs ...*message.Message) (s sends) {
	if p.tracer == nil {
		return nil
	}
	for i, msg := range msgs {
		if step := guard.StartStep(p.logger, p.tracer, event.Step{Kind: event.StepSend, Topic: topic, System: p.system}, msg); step.Recorded() {
			if s == nil {
				s = sends{}
			}
			s[i] = step
		}
	}
	return s
}

func (s sends) end(i int, receipt event.Receipt, err error) {
	step := s[i]
	if !step.Recorded() {
		return
	}
	var result event.StepResult
	switch {
	case errors.Is(err, event.ErrNotAttempted):
		result.Outcome = "not_attempted"
	case err != nil:
		result.ErrorClass, result.ErrorText = cmp.Or(event.Class(err), "not_acknowledged"), err.Error()
	case receipt.Partition >= 0:
		result.Receipt = new(receipt)
	}
	step.End(result)
}
