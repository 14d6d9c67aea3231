package middleware_test

import (
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/middleware"
)

// printingTracer stands in for the Tracer of the module otel.
type printingTracer struct{}

func (printingTracer) StartStep(step event.Step, _ *message.Message) func(event.StepResult) {
	return func(result event.StepResult) { fmt.Println(step.Consumer, result.ErrorClass, result.ErrorText) }
}

func ExampleTrace() {
	handle := middleware.Trace{Tracer: printingTracer{}, Consumer: "billing"}.Middleware(
		func(*message.Message) ([]*message.Message, error) { return nil, errors.New("no tax rate") })
	_, err := handle(event.New("order.paid", nil))
	fmt.Println(err)
	// Output:
	// billing transient no tax rate
	// no tax rate
}

func ExampleLogFields() {
	msg := event.New("order.paid", nil, event.WithID("paid-1"), event.Aggregate("order", "4711", 2),
		event.Meta(event.TraceparentKey, "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"))
	fmt.Println(middleware.LogFields(msg))
	// Output: map[aggregate:order/4711 event_id:paid-1 trace_id:4bf92f3577b34da6a3ce929d0e0e4736]
}
