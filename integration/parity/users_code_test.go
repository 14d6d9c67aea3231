//go:build gate

package parity_test

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// watchAttempts is a user's middleware around the handler. The metadata that it adds must not reach the next attempt.
func watchAttempts(r *run) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if r.showContext {
				r.seen.add("context-of-inner "+label(msg), r.carried(msg.Context()))
				r.seen.add("metadata-of-inner "+label(msg), metadata(msg))
			}
			msg.Metadata["added"] = "by middleware"
			produced, err := h(msg)
			r.seen.add("inner "+label(msg), errorKinds(err))
			return produced, err
		}
	}
}

// usersCode shows what handlers, hooks, tracers and middleware get. The outer middleware looks before and after the chain.
// With inner middleware, OnSlice gets every event as a message. Hooks have the deadline of HandlerTimeout, and in a chain that of its Timeout.
var usersCode = []scenario{
	{
		name: "contexts", play: deliverA, showContext: true,
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1"),
			see("committed", "1"),
			see("hooks a", "applied"),
			see("spans a", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("steps a", "deliver TOPIC contexts kafka; attempt TOPIC contexts kafka",
				but(onSlice, "deliver TOPIC contexts kafka")),
			see("outer a", "topic nil", but(onSlice, "")),
			see("context-of-handler a", "attempt-span deadline delivery handler-name message outer-value stopping tx",
				but(onSlice, "deadline stopping tx")),
			see("context-of-hook a", "attempt-span deadline delivery handler-name outer-value stopping",
				but(onSlice, "deadline deliver-span delivery stopping")),
			see("context-of-outer a", "delivery handler-name outer-value stopping; delivery handler-name outer-value stopping",
				but(onSlice, "")),
			see("metadata-of-hook a", "event_id event_type label traceparent"),
			see("metadata-of-outer a", "event_id event_type label; event_id event_type label traceparent", but(onSlice, "")),
		},
	},
	{
		name: "contexts-of-a-replay", showContext: true, handle: fails("a", event.Permanent(errBroken)),
		play: func(r *run) {
			r.deliver(record("a"))
			r.mended.Store(true)
			r.settle(1, func() { r.replay("a") })
		},
		want: []line{
			see("calls", "a; a", but(onSlice, "a; a; a")),
			see("effects", "a"),
			see("inbox", "a done attempts=2 deaths=1"),
			see("outbox", "dlq:contexts-of-a-replay:a:1 permanent attempts=1"),
			see("committed", "1"),
			see("hooks a", "dead permanent; applied"),
			see("spans a", "deliver dead permanent; attempt permanent; deliver applied; attempt applied",
				but(onSlice, "deliver not_attempted; deliver dead permanent; attempt permanent; deliver applied")),
			see("steps a", "deliver TOPIC contexts-of-a-replay kafka; attempt TOPIC contexts-of-a-replay kafka; "+
				"deliver TOPIC contexts-of-a-replay; attempt TOPIC contexts-of-a-replay",
				but(composed, "deliver TOPIC contexts-of-a-replay kafka; attempt TOPIC contexts-of-a-replay kafka; "+ // a pipeline knows its broker
					"deliver TOPIC contexts-of-a-replay kafka; attempt TOPIC contexts-of-a-replay kafka"),
				but(onSlice, "deliver TOPIC contexts-of-a-replay kafka; deliver TOPIC contexts-of-a-replay kafka; "+
					"attempt TOPIC contexts-of-a-replay kafka; deliver TOPIC contexts-of-a-replay kafka")),
			see("outer a", "topic nil; inbox nil", but(onSlice, "topic nil")),
			see("context-of-handler a", "attempt-span deadline delivery handler-name message outer-value stopping tx; "+
				"attempt-span deadline delivery handler-name message outer-value replayed stopping tx",
				but(onSlice, "deadline stopping tx; attempt-span deadline delivery handler-name outer-value stopping tx; "+
					"deadline stopping tx")),
			see("context-of-hook a", "deadline deliver-span delivery handler-name outer-value stopping; "+
				"attempt-span deadline delivery handler-name outer-value replayed stopping",
				but(onSlice, "deadline deliver-span delivery handler-name outer-value stopping; deadline deliver-span delivery replayed stopping"),
				but(chains, "deliver-span delivery handler-name outer-value stopping; "+
					"attempt-span deadline delivery handler-name outer-value replayed stopping")),
			see("context-of-outer a", "delivery handler-name outer-value stopping; delivery handler-name outer-value stopping; "+
				"delivery handler-name outer-value replayed stopping; "+
				"delivery handler-name outer-value replayed stopping",
				but(onSlice, "delivery handler-name outer-value stopping; delivery handler-name outer-value stopping")),
			see("metadata-of-hook a", "event_id event_type label traceparent; event_id event_type label traceparent"),
			see("metadata-of-outer a", "event_id event_type label; event_id event_type label reason_poisoned traceparent; "+
				"event_id event_type label traceparent; event_id event_type label traceparent",
				but(onSlice, "event_id event_type label; event_id event_type label reason_poisoned traceparent")),
		},
	},
	{
		name: "inner-sees-each-attempt", play: deliverA, inner: watchAttempts, showContext: true, handle: failsAtFirst(1, errBroken),
		want: []line{
			see("calls", "a; a"),
			see("effects", "a"),
			see("inbox", "a done attempts=2"),
			see("committed", "1"),
			see("hooks a", "retried transient; applied"),
			see("spans a", "deliver applied; attempt transient; attempt applied"),
			see("steps a", "deliver TOPIC inner-sees-each-attempt kafka; attempt TOPIC inner-sees-each-attempt kafka; "+
				"attempt TOPIC inner-sees-each-attempt kafka"),
			see("outer a", "topic nil"),
			see("inner a", "error handler's; nil", but(viaCall, "nil; error handler's; nil")), // it also runs before the call
			see("context-of-handler a", "attempt-span deadline delivery handler-name message outer-value stopping tx; "+
				"attempt-span deadline delivery handler-name message outer-value stopping tx",
				but(onSlice, "attempt-span deadline delivery handler-name outer-value stopping tx; "+
					"attempt-span deadline delivery handler-name outer-value stopping tx")),
			see("context-of-hook a", "deadline deliver-span delivery handler-name outer-value stopping; "+
				"attempt-span deadline delivery handler-name outer-value stopping",
				but(chains, "deliver-span delivery handler-name outer-value stopping; attempt-span deadline delivery handler-name outer-value stopping")),
			see("context-of-inner a", "attempt-span deadline delivery handler-name outer-value stopping tx; "+
				"attempt-span deadline delivery handler-name outer-value stopping tx",
				but(viaCall, thrice("attempt-span deadline delivery handler-name outer-value stopping tx"))),
			see("context-of-outer a", "delivery handler-name outer-value stopping; delivery handler-name outer-value stopping"),
			see("metadata-of-hook a", "event_id event_type label traceparent; added event_id event_type label traceparent"),
			see("metadata-of-inner a", "event_id event_type label traceparent; event_id event_type label traceparent",
				but(viaCall, thrice("event_id event_type label traceparent"))),
			see("metadata-of-outer a", "event_id event_type label; event_id event_type label traceparent"),
		},
	},
	{
		name: "inner-sees-skipped-events-and-no-duplicates", inner: watchAttempts,
		play: func(r *run) { r.deliver(record("a"), record("a"), record("b", event.TypeKey, "other.happened")) },
		want: []line{
			see("calls", "a", but(handle, "a; b")),
			see("effects", "a", but(handle, "a; b")),
			see("inbox", "a done attempts=1, b done attempts=1"),
			see("committed", "3"),
			see("hooks a", "applied; duplicate"),
			see("hooks b", "applied"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate"),
			see("spans b", "deliver applied; attempt applied"),
			see("outer a", "topic nil; topic nil"),
			see("outer b", "topic nil"),
			see("inner a", "nil", but(viaCall, "nil; nil")),
			see("inner b", "nil"),
		},
	},
	{
		// After a call, only a successful then commits.
		name: "inner-hides-an-error", play: deliverA, handle: fails("a", errBroken),
		inner: func(*run) message.HandlerMiddleware {
			return func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					produced, _ := h(msg)
					return produced, nil
				}
			}
		},
		want: []line{
			see("calls", "a", but(viaCall, "a; a; a")),
			see("effects", "a", but(viaCall, "")),
			see("inbox", "a done attempts=1", but(viaCall, "a dead attempts=3 deaths=1 transient")),
			see("outbox", "", but(viaCall, "dlq:inner-hides-an-error:a:1 transient attempts=3")),
			see("committed", "1"),
			see("hooks a", "applied", but(viaCall, "retried transient; retried transient; dead transient")),
			see("spans a", "deliver applied; attempt applied", but(viaCall, "deliver dead transient; "+thrice("attempt transient"))),
			see("outer a", "topic nil"),
		},
	},
	{
		// A panic of OnRetried counts as a failed attempt. The other hooks change nothing.
		name: "hooks-panic", hooksPanic: true, handle: fails("b", errBroken),
		play: func(r *run) { r.deliver(record("a"), record("a"), record("b")) },
		want: []line{
			see("calls", "a; b", but(onSlice, "a; b; b")),
			see("effects", "a"),
			see("inbox", "a done attempts=1, b dead attempts=3 deaths=1 panic"),
			see("outbox", "dlq:hooks-panic:b:1 panic attempts=3"),
			see("committed", "3"),
			see("hooks a", "applied; duplicate"),
			see("hooks b", "retried transient; retried panic; dead panic"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate",
				but(onSlice, "deliver applied; deliver duplicate")),
			see("spans b", "deliver dead panic; attempt transient",
				but(onSlice, "deliver not_attempted; deliver dead panic; attempt transient")),
			see("outer a", "topic nil; topic nil", but(onSlice, "")),
			see("outer b", "topic nil"),
		},
	},
}

func thrice(entry string) string { return entry + "; " + entry + "; " + entry }
