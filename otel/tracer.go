package otel

import (
	"cmp"
	"context"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/millrace-go/millrace/event"
)

// Config configures a Tracer. The zero value is ready for use.
type Config struct {
	// TracerProvider samples and exports the spans. The default is OpenTelemetry's global provider. Export through a batcher,
	// because a synchronous exporter makes the relay wait.
	TracerProvider trace.TracerProvider

	// System is the attribute messaging.system, such as "rabbitmq". By default, a span says "kafka" if Millrace knows that, as in a
	// pipeline, and otherwise has no such attribute.
	System string
}

// Tracer is an event.Tracer for OpenTelemetry. It is safe for concurrent use.
//
// If a trace is not sampled, the Tracer passes its context on without asking the provider. So your sampler decides where a trace
// begins, and cannot start to record in its middle.
type Tracer struct {
	tracer trace.Tracer
	system string
}

var _ event.Tracer = (*Tracer)(nil)

// NewTracer returns a Tracer. Shut the provider down yourself, after the pipeline has stopped.
func NewTracer(config Config) *Tracer {
	if config.TracerProvider == nil {
		config.TracerProvider = otel.GetTracerProvider()
	}
	return &Tracer{
		tracer: config.TracerProvider.Tracer("github.com/millrace-go/millrace/otel", trace.WithSchemaURL(semconv.SchemaURL)),
		system: config.System,
	}
}

// StartStep implements event.Tracer. Millrace calls it.
func (t *Tracer) StartStep(step event.Step, msg *message.Message) func(event.StepResult) {
	step.System = cmp.Or(t.system, step.System)
	var span trace.Span
	switch step.Kind {
	case event.StepWrite:
		span = t.write(step, msg)
	case event.StepSend:
		span = t.send(step, msg)
	case event.StepDeliver:
		span = t.deliver(step, msg)
	case event.StepAttempt:
		span = t.attempt(step, msg)
	}
	if span == nil || !span.IsRecording() {
		return nil
	}
	describe(span, step, msg)
	return ending(span, step.System)
}

// write starts the span whose context the event carries. An event that has a trace already stays in it. So a correction belongs
// to the trace of the original, and links to the operator's request.
//
// A follow-up has only inherited the trace of its delivery. If its handler has begun another trace, the follow-up belongs to that one.
func (t *Tracer) write(step event.Step, msg *message.Message) (span trace.Span) {
	ctx := msg.Context()
	current, own := trace.SpanContextFromContext(ctx), carried(msg)
	var links []trace.Link
	switch {
	case !own.IsValid() || own.TraceID() == current.TraceID():
	case current.IsValid() && ctx.Value(deliveredKey{}) == own.TraceID():
		links = linkTo(own)
	default:
		ctx, links = trace.ContextWithRemoteSpanContext(ctx, own), linkTo(current)
	}
	if !unsampled(ctx) {
		if msg.Metadata[event.CorrectsIDKey] != "" {
			links = append(links, linkTo(own)...)
		}
		ctx, span = t.start(ctx, "create", trace.SpanKindProducer, step, links)
	}
	inject(ctx, msg)
	return span
}

// send never changes the message. A consumer's span is a child of the writer's span, so a relay that dies leaves no gap.
func (t *Tracer) send(step event.Step, msg *message.Message) trace.Span {
	// Most events are not sampled, and their flags show that without parsing. Flag 02 only says that the trace id is random.
	if header := msg.Metadata[event.TraceparentKey]; strings.HasSuffix(header, "-00") || strings.HasSuffix(header, "-02") {
		return nil
	}
	own := carried(msg)
	if !own.IsSampled() {
		return nil
	}
	_, span := t.start(trace.ContextWithRemoteSpanContext(msg.Context(), own), "send", trace.SpanKindClient, step, linkTo(own))
	return span
}

// deliver links to the span that the event carries. For an event from the inbox, that is the delivery which stored it.
func (t *Tracer) deliver(step event.Step, msg *message.Message) trace.Span {
	ctx := extract(msg.Context(), msg)
	if unsampled(ctx) {
		msg.SetContext(delivered(ctx))
		return nil
	}
	ctx, span := t.start(ctx, "process", trace.SpanKindConsumer, step, linkTo(carried(msg)))
	inject(ctx, msg)
	msg.SetContext(context.WithValue(delivered(ctx), attemptsKey{}, &attempts{}))
	return span
}

type deliveredKey struct{}

// delivered notes the trace of a delivery in its context.
func delivered(ctx context.Context) context.Context {
	return context.WithValue(ctx, deliveredKey{}, trace.SpanContextFromContext(ctx).TraceID())
}

type attemptsKey struct{}

// attempts remembers the attempts of one delivery.
type attempts struct {
	count int
	last  trace.SpanContext
}

func (t *Tracer) attempt(step event.Step, msg *message.Message) trace.Span {
	before, ok := msg.Context().Value(attemptsKey{}).(*attempts)
	if !ok {
		return nil
	}
	before.count++
	ctx, span := t.tracer.Start(msg.Context(), "attempt "+step.Consumer,
		trace.WithLinks(linkTo(before.last)...), trace.WithAttributes(attemptKey.Int(before.count)))
	before.last = span.SpanContext()
	msg.SetContext(ctx)
	return span
}

// start starts a messaging span with the attributes that a sampler may need.
func (t *Tracer) start(ctx context.Context, operation string, kind trace.SpanKind, step event.Step, links []trace.Link) (context.Context, trace.Span) {
	topic := text(step.Topic)
	attributes := []attribute.KeyValue{
		semconv.MessagingSystemKey.String(step.System), semconv.MessagingDestinationName(topic),
		semconv.MessagingOperationName(operation), semconv.MessagingOperationTypeKey.String(operation),
	}
	if step.System == "" {
		attributes = attributes[1:]
	}
	return t.tracer.Start(ctx, operation+" "+topic, trace.WithSpanKind(kind), trace.WithLinks(links...), trace.WithAttributes(attributes...))
}

func unsampled(ctx context.Context) bool {
	parent := trace.SpanContextFromContext(ctx)
	return parent.IsValid() && !parent.IsSampled()
}

func linkTo(span trace.SpanContext) []trace.Link {
	if !span.IsValid() {
		return nil
	}
	return []trace.Link{{SpanContext: span}}
}

// carried returns the span that the metadata names. The result is invalid if traceparent is missing or malformed.
func carried(msg *message.Message) trace.SpanContext {
	return trace.SpanContextFromContext(extract(context.Background(), msg))
}

func extract(ctx context.Context, msg *message.Message) context.Context {
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier(msg.Metadata))
}

func inject(ctx context.Context, msg *message.Message) {
	if trace.SpanContextFromContext(ctx).IsValid() {
		delete(msg.Metadata, event.TracestateKey) // Inject would keep the state of another trace if this one has none
		propagation.TraceContext{}.Inject(ctx, propagation.MapCarrier(msg.Metadata))
	}
}
