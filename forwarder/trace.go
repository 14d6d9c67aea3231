package forwarder

import (
	"cmp"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// sends holds the end of each recorded send, by the index of its message. It is nil if no send is recorded.
type sends map[int]func(event.StepResult)

func startSends(tracer event.Tracer, topic string, msgs ...*message.Message) (s sends) {
	if tracer == nil {
		return nil
	}
	for i, msg := range msgs {
		if end := tracer.StartStep(event.Step{Kind: event.StepSend, Topic: topic}, msg); end != nil {
			if s == nil {
				s = sends{}
			}
			s[i] = end
		}
	}
	return s
}

func (s sends) end(i int, receipt event.Receipt, err error) {
	end := s[i]
	if end == nil {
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
	end(result)
}
