//go:build gate

package parity_test

import (
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/middleware"
)

const uuidHeader = "_watermill_message_uuid"

var (
	fromUUID       = []message.HandlerMiddleware{middleware.IDFromUUID}
	fromCloudEvent = []message.HandlerMiddleware{handlers.CloudEvents}
)

// twice delivers two equal records that have these headers, and no event_id unless the headers name one.
func twice(headers ...string) func(*run) {
	headers = append([]string{event.IDKey, ""}, headers...)
	return func(r *run) { r.deliver(record("a", headers...), record("a", headers...)) }
}

// identities are the sources of an event's id. A record that the router's middleware might still name is in no slice.
var identities = []scenario{
	{
		name: "id-derived", play: twice(),
		want: []line{
			see("calls", "a; a"),
			see("effects", "a; a"),
			see("inbox", "derived(record 1) done attempts=1, derived(record 2) done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied; applied"),
			see("spans a", "deliver applied; attempt applied; deliver applied; attempt applied"),
			see("outer a", "topic nil; topic nil"),
		},
	},
	{
		// Subscriber takes the UUID by itself, and the chain on watermill-kafka has IDFromUUID.
		name: "id-ignores-uuid", play: twice(uuidHeader, "uuid"),
		want: []line{
			see("calls", "a; a", but(byUUID, "a")),
			see("effects", "a; a", but(byUUID, "a")),
			see("inbox", "derived(record 1) done attempts=1, derived(record 2) done attempts=1", but(byUUID, "uuid done attempts=1")),
			see("committed", "2"),
			see("hooks a", "applied; applied", but(byUUID, "applied; duplicate")),
			see("spans a", "deliver applied; attempt applied; deliver applied; attempt applied",
				but(byUUID, "deliver applied; attempt applied; deliver duplicate; attempt duplicate")),
			see("outer a", "topic nil; topic nil"),
		},
	},
	{
		name: "id-from-uuid", play: twice(uuidHeader, "uuid"), outer: fromUUID,
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "uuid done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied; duplicate"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate"),
			see("outer a", "topic nil; topic nil"),
		},
	},
	{
		name: "id-before-uuid", play: twice(event.IDKey, "own", uuidHeader, "uuid"), outer: fromUUID,
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "own done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied; duplicate"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate",
				but(onSlice, "deliver applied; deliver duplicate")),
			see("outer a", "topic nil; topic nil", but(onSlice, "")),
		},
	},
	{
		name: "id-from-cloud-event", outer: fromCloudEvent,
		play: twice(event.TypeKey, "", "ce_specversion", "1.0", "ce_source", "/shop", "ce_id", "17", "ce_type", eventType),
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "/shop 17 done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied; duplicate"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate"),
			see("outer a", "topic nil; topic nil"),
		},
	},
	{
		name: "id-from-debezium", play: twice(event.TypeKey, "", "id", "17", "eventType", eventType), debezium: true,
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "TOPIC:17 done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied; duplicate"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate",
				but(onSlice, "deliver applied; deliver duplicate")),
			see("outer a", "topic nil; topic nil", but(onSlice, "")),
		},
	},
	{
		name: "id-ignores-debezium", play: twice("id", "17"),
		want: []line{
			see("calls", "a; a"),
			see("effects", "a; a"),
			see("inbox", "derived(record 1) done attempts=1, derived(record 2) done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied; applied"),
			see("spans a", "deliver applied; attempt applied; deliver applied; attempt applied"),
			see("outer a", "topic nil; topic nil"),
		},
	},
	{
		name: "id-from-uuid-before-debezium", play: twice(uuidHeader, "uuid", "id", "17"), outer: fromUUID, debezium: true,
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "uuid done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied; duplicate"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate"),
			see("outer a", "topic nil; topic nil"),
		},
	},
	{
		name: "id-from-cloud-event-before-debezium", outer: fromCloudEvent, debezium: true,
		play: twice("id", "17", "ce_specversion", "1.0", "ce_source", "/shop", "ce_id", "18", "ce_type", eventType),
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "/shop 18 done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied; duplicate"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate"),
			see("outer a", "topic nil; topic nil"),
		},
	},
	{
		// A slice does not pass the router's middleware, so the record keeps its own id there.
		name: "id-replaced-by-middleware", play: twice(event.IDKey, "own"),
		outer: []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				if label(msg) != warmUp {
					msg.Metadata[event.IDKey] = "replaced"
				}
				return h(msg)
			}
		}},
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "replaced done attempts=1", but(onSlice, "own done attempts=1")),
			see("committed", "2"),
			see("hooks a", "applied; duplicate"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate",
				but(onSlice, "deliver applied; deliver duplicate")),
			see("outer a", "topic nil; topic nil", but(onSlice, "")),
		},
	},
	{
		name: "id-too-long",
		play: func(r *run) { r.deliver(record("a", event.IDKey, strings.Repeat("x", naming.MaxIDLength+1))) },
		want: []line{
			see("inbox", "derived(record 1) dead attempts=1 deaths=1 undecodable"),
			see("outbox", "dlq:id-too-long:derived(record 1):1 undecodable attempts=1"),
			see("committed", "1"),
			see("hooks a", "dead undecodable"),
			see("spans a", "deliver dead undecodable; attempt permanent"),
			see("outer a", "topic nil"),
		},
	},
}
