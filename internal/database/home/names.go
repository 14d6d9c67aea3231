package home

// Of a handler's publisher, Watermill tells middleware only a name: the result of its method String, or else its type. A consumer must learn
// from that name where the publisher leads. But the text cannot say it, because the name is also a label of Watermill's metrics.
//
// So the text is the type's name, and its address tells the destination: the name is the start of an interned string that ends with the
// destination. A Home keeps the strings of its own destinations interned, and recognises a name that starts at one of them.

import (
	"fmt"
	"slices"
	"strings"
	"unique"
	"unsafe"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Watermill's names for the types of publishers.
const (
	ContextPublisher     = "outbox.ContextPublisher"
	PipelinePublisher    = "publishing.Publisher"
	KeyedPublisher       = "outbox.keyedPublisher"
	IdentifyingPublisher = "outbox.identifyingPublisher"
	KafkaPublisher       = "kafka.Publisher" // watermill-kafka's or Millrace's
)

// Wrapper is embedded in a decorator that has the destination of the publisher inside it.
type Wrapper struct{ message.Publisher }

func (w Wrapper) inner() message.Publisher { return w.Publisher }

// Name returns kind, at an address that tells the publisher's destination. It is for the publisher's method String.
func Name(publisher message.Publisher, kind string) string {
	return intern(kind, destinationOf(publisher)).Value()[:len(kind)]
}

func intern(kind, destination string) unique.Handle[string] {
	return unique.Make(kind + " to " + destination)
}

// destinationOf returns "" for an outbox without a home. For a publisher that is not Millrace's, it returns the name.
func destinationOf(publisher message.Publisher) string {
	switch p := publisher.(type) {
	case interface{ inner() message.Publisher }:
		return destinationOf(p.inner())
	case Homed:
		if destinations := p.home().destinations; len(destinations) > 0 {
			return destinations[0]
		}
		return ""
	}
	return NameOf(publisher)
}

// NameOf returns Watermill's name for any publisher.
func NameOf(publisher message.Publisher) string {
	if named, ok := publisher.(fmt.Stringer); ok {
		return named.String()
	}
	return strings.TrimLeft(fmt.Sprintf("%T", publisher), "*")
}

// internNames prepares Replaces. direct is the name of a broker's publisher that leads to h's destinations too.
func (h *Home) internNames(direct string) {
	accepted := append([]string{""}, h.destinations...)
	h.direct, h.names = "", nil
	if strings.HasSuffix(direct, ".Publisher") { // two decorators of one type may do different things
		h.direct, accepted = direct, append(accepted, direct)
	}
	for _, kind := range []string{ContextPublisher, PipelinePublisher, KeyedPublisher, IdentifyingPublisher} {
		for _, destination := range accepted {
			h.names = append(h.names, intern(kind, destination))
		}
	}
}

// Replaces reports whether the publisher takes messages where the publisher of that name would take them.
func Replaces(publisher Homed, name string) bool {
	h := publisher.home()
	return name == h.direct || slices.ContainsFunc(h.names, func(own unique.Handle[string]) bool {
		return unsafe.StringData(own.Value()) == unsafe.StringData(name) //nolint:gosec // only compared
	})
}
