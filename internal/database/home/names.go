package home

// Of a handler's publisher, Watermill tells middleware only a name: the result of its method String, or else its type. So the name of a
// pipeline's publisher ends with its destination, as in "outbox.ContextPublisher to Kafka at a:9092,b:9092". Without Kafka, the destination
// is the pipeline's own outbox.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
)

// The names of publishers, without a destination.
const (
	ContextPublisher  = "outbox.ContextPublisher"
	PipelinePublisher = "publishing.Publisher"
	KafkaPublisher    = "kafka.Publisher" // watermill-kafka's or Millrace's
)

const (
	separator = " to "
	onKafka   = "Kafka at "
)

// NameOf returns Watermill's name for any publisher.
func NameOf(publisher message.Publisher) string {
	if named, ok := publisher.(fmt.Stringer); ok {
		return named.String()
	}
	return strings.TrimLeft(fmt.Sprintf("%T", publisher), "*")
}

// Name adds the publisher's destination to kind, which is ContextPublisher or PipelinePublisher.
func Name(publisher Homed, kind string) string {
	if destination := publisher.home().destination; destination != "" {
		return kind + separator + destination
	}
	return kind
}

// IsOutbox reports whether the publisher of that name writes to an outbox, without a decorator of the user's.
func IsOutbox(name string) bool {
	kind, _, _ := strings.Cut(name, separator)
	return kind == ContextPublisher || kind == PipelinePublisher
}

// Replaces reports whether the publisher takes messages where the publisher of that name would take them.
func Replaces(publisher Homed, name string) bool {
	h := publisher.home()
	if !IsOutbox(name) {
		return name == h.direct && strings.HasSuffix(name, ".Publisher") // two decorators of one type may do different things
	}
	_, destination, hasHome := strings.Cut(name, separator)
	return !hasHome || h.leadsTo(destination)
}

// leadsTo reports whether destination is h's. Two lists of Kafka brokers mean one cluster if they share an address.
func (h *Home) leadsTo(destination string) bool {
	return destination == h.destination || slices.ContainsFunc(brokersOf(destination), func(address string) bool {
		return slices.Contains(brokersOf(h.destination), address)
	})
}

func brokersOf(destination string) []string {
	if list, ok := strings.CutPrefix(destination, onKafka); ok {
		return strings.Split(list, ",")
	}
	return nil
}
