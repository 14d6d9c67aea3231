package envelope

import (
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/process/guard"
)

// SelfTest logs an error if wrapperCall does not recognise the publisher of Watermill's forwarder.
var SelfTest = guard.SelfTest("the envelopes of Watermill's forwarder are stored unopened if you set ForwarderTopic", func() bool {
	var below spy
	return below.seesWrapper(forwarder.NewPublisher(&below, forwarder.PublisherConfig{}))
})

// spy is a publisher that notes whether the wrapper called it.
type spy struct {
	message.Publisher
	call string
}

func (l *spy) Publish(string, ...*message.Message) error {
	l.call = wrapperCall()
	return nil
}

func (l *spy) seesWrapper(above message.Publisher) bool {
	return above.Publish("self-test", message.NewMessage("", nil)) == nil && l.call != ""
}
