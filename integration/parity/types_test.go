//go:build gate

package parity_test

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
)

// otherTypes are the scenarios of events that Types keep from a router. A declared route is the measure. Only the middleware on the router
// must not see these events.
var otherTypes = []scenario{
	{
		name: "skip-and-its-duplicate",
		play: func(r *run) { r.deliver(ofOtherType("a"), ofOtherType("a")) },
		want: []line{
			see("inbox", "a done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied; duplicate"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate"),
			see("outer a", "", but(on, "topic nil; topic nil")),
		},
	},
	{
		name: "skip-behind-a-parked-event", handle: fails("a", errBroken), retry: noRetries, park: parking(2, inbox.Block),
		racing: []string{"spans"},
		play: func(r *run) {
			r.deliver(record("a"), ofOtherType("b"), record("c"))
			r.mended.Store(true)
			r.settle(3, r.makeDue)
		},
		want: []line{
			see("calls", "a; a; c"),
			see("effects", "a; c"),
			see("inbox", "a done attempts=2, b done attempts=1, c done attempts=1"),
			see("committed", "3"),
			see("hooks a", "parked transient; applied"),
			see("hooks b", "blocked; applied"),
			see("hooks c", "blocked; applied"),
			see("outer a", "topic nil; inbox nil"),
			see("outer b", "", but(on, "topic nil; inbox nil")),
			see("outer c", "topic nil; inbox nil"),
		},
	},
}

func ofOtherType(name string) *kgo.Record { return record(name, event.TypeKey, "other.happened") }

// TestParityWithTypes expects that Types change nothing for the events that a router wants.
func TestParityWithTypes(t *testing.T) {
	var withTx, withoutTx []scenario
	for _, s := range slices.Concat(outcomes, otherTypes) {
		s.types = []string{eventType}
		if s.name != "unknown-type" { // otherTypes has it
			withTx = append(withTx, s)
		}
		if !slices.Contains(needTransactionOrRoutes, s.name) {
			withoutTx = append(withoutTx, s.withoutTransaction())
		}
	}
	t.Run("declared", func(t *testing.T) { compare(t, []way{on}, newKafkaTopic, otherTypes) })
	t.Run("transactional", func(t *testing.T) { compare(t, []way{composed}, newKafkaTopic, withTx) })
	t.Run("at-least-once", func(t *testing.T) { compare(t, []way{noTx}, newKafkaTopic, withoutTx) })
}
