package otel

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
)

// The semantic conventions have no names for these attributes.
const (
	aggregateKey attribute.Key = "millrace.aggregate"
	attemptKey   attribute.Key = "millrace.attempt"
	correctsKey  attribute.Key = "millrace.corrects_event_id"
	outcomeKey   attribute.Key = "millrace.outcome"
	sourceKey    attribute.Key = "millrace.source"
	typeKey      attribute.Key = "millrace.event_type"
)

const (
	kafkaSystem = "kafka"
	maxText     = 1 << 10
)

// describe names the event on a span that is recorded.
func describe(span trace.Span, step event.Step, msg *message.Message) {
	all := make([]attribute.KeyValue, 0, 10)
	add := func(key attribute.Key, value string) {
		if value != "" {
			all = append(all, key.String(text(value)))
		}
	}
	m := msg.Metadata
	add(semconv.MessagingMessageIDKey, cmp.Or(m[event.IDKey], msg.UUID))
	add(semconv.MessagingMessageConversationIDKey, m[event.CorrelationIDKey])
	add(semconv.MessagingConsumerGroupNameKey, step.Consumer)
	add(typeKey, m[event.TypeKey])
	add(correctsKey, m[event.CorrectsIDKey])
	if id := m[event.AggregateIDKey]; id != "" {
		add(aggregateKey, m[event.AggregateTypeKey]+"/"+id)
	}
	if msg.Payload == nil && step.System == kafkaSystem {
		all = append(all, semconv.MessagingKafkaMessageTombstone(true))
	}
	if step.Kind == event.StepDeliver {
		add(sourceKey, source(msg))
		if d, ok := event.DeliveryFromContext(msg.Context()); ok {
			all = append(all, place(step.System, d.Partition, d.Offset)...)
		}
	}
	span.SetAttributes(all...)
}

func source(msg *message.Message) string {
	switch replayed, ok := inbox.ReplayedFromContext(msg.Context()); {
	case !ok:
		return "broker"
	case replayed.Deaths > 0:
		return "replay"
	}
	return "parked"
}

func place(system string, partition int32, offset int64) []attribute.KeyValue {
	if system != kafkaSystem || partition < 0 {
		return nil
	}
	return []attribute.KeyValue{
		semconv.MessagingDestinationPartitionID(strconv.Itoa(int(partition))), semconv.MessagingKafkaOffsetKey.Int64(offset),
	}
}

// ending returns the function that ends the span with a result.
func ending(span trace.Span, system string) func(event.StepResult) {
	return func(result event.StepResult) {
		if result.Outcome != "" {
			span.SetAttributes(outcomeKey.String(result.Outcome))
		}
		if r := result.Receipt; r != nil {
			span.SetAttributes(place(system, r.Partition, r.Offset)...)
		}
		if result.ErrorClass != "" {
			span.SetAttributes(semconv.ErrorTypeKey.String(text(result.ErrorClass)))
			span.SetStatus(codes.Error, text(result.ErrorText))
		}
		span.End()
	}
}

// text makes any header fit for export. OTLP is protobuf, which refuses a whole message if one string is not UTF-8.
func text(s string) string { return strings.ToValidUTF8(s[:min(len(s), maxText)], "\uFFFD") }
