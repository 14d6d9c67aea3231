package middleware

import (
	"cmp"
	"context"
	"errors"
	"maps"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/guard"
	"github.com/millrace-go/millrace/internal/logkeys"
	"github.com/millrace-go/millrace/internal/packed"
)

// Trace reports each delivery to a Tracer. Put it between Drain and DeadLetter. Retry then reports each attempt, and Dedup and
// DeadLetter report the outcome.
//
// The Tracer replaces the message's traceparent with the delivery's span. DeadLetter stores that value with a failed
// event, so a replay can link to the delivery that it repeats. A message with neither an event_id nor an offset stays unchanged.
type Trace struct {
	// Tracer records the steps. If it is nil, the middleware does nothing.
	Tracer event.Tracer
	// Consumer should equal Dedup.Consumer. The default is the name of the router's handler.
	Consumer string
	// Logger gets the panics of Tracer. The default writes to standard error.
	Logger watermill.LoggerAdapter
}

// Middleware is the router middleware.
func (t Trace) Middleware(h message.HandlerFunc) message.HandlerFunc {
	if t.Tracer == nil {
		return h
	}
	return func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()
		defer msg.SetContext(ctx)
		if msg.Metadata == nil {
			msg.Metadata = message.Metadata{}
		}
		packed.Unpack(msg)

		step := event.Step{Kind: event.StepDeliver, Topic: topicOf(ctx), Consumer: consumerOf(ctx, t.Consumer)}
		if message.SubscriberNameFromCtx(ctx) == "kafka.Subscriber" { // Millrace's or Watermill's
			step.System = "kafka"
		}
		metadata := msg.Metadata
		if identifiedByHeaders(msg) {
			msg.Metadata = maps.Clone(metadata) // the Tracer's changes would give each delivery its own dead letter
		}
		started := guard.StartStep(t.Logger, t.Tracer, step, msg)
		msg.Metadata = metadata
		if !started.Recorded() {
			return h(msg)
		}
		step.Kind = event.StepAttempt
		r := &recording{tracer: t.Tracer, attempt: step, delivery: started}
		msg.SetContext(context.WithValue(msg.Context(), recordingKey{}, r))
		return r.run(h, msg, started)
	}
}

// identifiedByHeaders reports whether buryID would hash the message's metadata.
func identifiedByHeaders(msg *message.Message) bool {
	if event.ValidateID(msg.Metadata[event.IDKey]) == nil {
		return false
	}
	_, located := delivery(msg.Context())
	return !located
}

func consumerOf(ctx context.Context, configured string) string {
	if configured != "" {
		return configured
	}
	replayed, _ := inbox.ReplayedFromContext(ctx)
	return cmp.Or(replayed.Consumer, message.HandlerNameFromCtx(ctx))
}

func topicOf(ctx context.Context) string {
	if d, _ := event.DeliveryFromContext(ctx); d.Topic != "" {
		return d.Topic
	}
	return message.SubscribeTopicFromCtx(ctx)
}

type recordingKey struct{}

// recording is a delivery that a Tracer records. The middlewares of a delivery run one after the other, so it needs no lock.
type recording struct {
	tracer   event.Tracer
	delivery guard.Step
	attempt  event.Step
	result   event.StepResult // of a step that returns no error
}

// run calls the handler and ends the step, also after a panic.
func (r *recording) run(h message.HandlerFunc, msg *message.Message, step guard.Step) ([]*message.Message, error) {
	ctx, result := msg.Context(), event.StepResult{ErrorClass: inbox.ClassPanic}
	defer func() { step.End(result) }()
	produced, err := call(h, msg)
	switch {
	case err == nil:
		result = r.result
	case errors.Is(err, inbox.ErrBlocked):
		result = event.StepResult{Outcome: inbox.StateBlocked}
	case ctx.Err() != nil, errors.Is(err, errStopping): // a shutdown is no failure
		result = event.StepResult{Outcome: "not_attempted"}
	case inbox.IsInfrastructure(err):
		result = event.StepResult{ErrorClass: inbox.ClassInfrastructure, ErrorText: describe(err)}
	default:
		result = event.StepResult{ErrorClass: classify(err), ErrorText: describe(err)}
	}
	return produced, err
}

// traceAttempt calls the handler, as a step of its own if the delivery is recorded.
func traceAttempt(h message.HandlerFunc, msg *message.Message) ([]*message.Message, error) {
	if r, ok := msg.Context().Value(recordingKey{}).(*recording); ok {
		var end func(event.StepResult)
		if err := panicOf("Tracer", func() { end = r.tracer.StartStep(r.attempt, msg) }); err != nil {
			return nil, err
		}
		if end != nil {
			return r.run(h, msg, r.delivery.Inner(end))
		}
	}
	return call(h, msg)
}

// traceOutcome sets the outcome of a recorded delivery. class is empty unless the event failed.
func traceOutcome(ctx context.Context, outcome, class string) {
	if r, ok := ctx.Value(recordingKey{}).(*recording); ok {
		r.result = event.StepResult{Outcome: outcome, ErrorClass: class}
	}
}

// LogFields returns the keys under which Millrace logs a consumed event: event_id, trace_id, consumer, topic and aggregate. Use
// them in your handler's log lines. Keys without a value are omitted. The consumer is the name of the router's handler, or the
// stored name for an event from the inbox.
func LogFields(msg *message.Message) watermill.LogFields { return logKeys(msg, "").Fields() }

func logKeys(msg *message.Message, consumer string) logkeys.Event {
	ctx := msg.Context()
	return logkeys.Consumed(consumerOf(ctx, consumer), topicOf(ctx), msg.Metadata[event.IDKey], msg.Metadata)
}

// logFields returns the keys of the event together with more.
func logFields(e inbox.Event, more watermill.LogFields) watermill.LogFields {
	return logkeys.Consumed(e.Consumer, e.Delivery.Topic, e.ID, e.Headers).Fields().Add(more)
}
