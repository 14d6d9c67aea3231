// Package logkeys names an event in log lines, so that all packages use the same keys.
package logkeys

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
)

// maxValue is the number of bytes at which a logged value is cut, because another producer's header can have any length. It fits the
// longest aggregate of the outbox: a type and an id of 255 bytes each, and the slash between them.
const maxValue = 511

// Event is all that a log line may say about an event's content.
type Event struct {
	ID, Topic, Consumer        string
	AggregateType, AggregateID string
	Traceparent                string
	UUID                       string // of the message, if that is not ID
}

// Consumed describes an event that has reached a consumer.
func Consumed(consumer, topic, id string, metadata map[string]string) Event {
	return Event{
		ID: id, Topic: topic, Consumer: consumer, Traceparent: metadata[event.TraceparentKey], UUID: metadata[event.UUIDKey],
		AggregateType: metadata[event.AggregateTypeKey], AggregateID: metadata[event.AggregateIDKey],
	}
}

// Fields returns event_id, message_uuid, topic, consumer, aggregate and trace_id. It omits keys without a value.
func (e Event) Fields() watermill.LogFields {
	fields := watermill.LogFields{}
	set := func(key, value string) {
		if value != "" {
			fields[key] = Printable(value)
		}
	}
	set("event_id", e.ID)
	set("message_uuid", e.UUID) // Watermill's name for it
	set("topic", e.Topic)
	set("consumer", e.Consumer)
	set("trace_id", traceID(e.Traceparent))
	if e.AggregateID != "" {
		set("aggregate", e.AggregateType+"/"+e.AggregateID)
	}
	return fields
}

// Printable keeps a value from starting a line of its own, because Watermill's standard logger escapes nothing.
func Printable(value string) string {
	value = value[:min(len(value), maxValue)]
	if !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
		return strconv.Quote(value)
	}
	return value
}

// traceID returns the second field of a W3C traceparent, or "" unless it is 32 lower-case hex digits that are not all zero.
func traceID(traceparent string) string {
	if len(traceparent) < 55 || traceparent[2] != '-' || traceparent[35] != '-' {
		return ""
	}
	id := traceparent[3:35]
	if strings.TrimLeft(id, "0123456789abcdef") != "" || strings.TrimLeft(id, "0") == "" {
		return ""
	}
	return id
}
