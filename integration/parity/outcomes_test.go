//go:build gate

package parity_test

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

var (
	errBroken = errors.New("broken")
	// errNamed makes the handler of a slice name the failed event with Item.Fail.
	errNamed = fmt.Errorf("%w, and named", errBroken)
	// errNack makes the handler nack its message and return nil.
	errNack = event.Permanent(errors.New("nack"))
)

func deliverA(r *run) { r.deliver(record("a")) }

func sendABC(r *run) { r.settle(3, func() { r.send(record("a"), record("b"), record("c")) }) }

// fails makes one event fail until the run is mended.
func fails(name string, err error) func(call) error {
	return func(c call) error {
		if c.event == name && !c.mended.Load() {
			return err
		}
		return nil
	}
}

// failsAtFirst makes the first n calls for each event fail.
func failsAtFirst(n int, err error) func(call) error {
	return func(c call) error {
		if c.n <= n {
			return err
		}
		return nil
	}
}

var noRetries = middleware.Retry{MaxRetries: middleware.NoRetries}

// outcomes are the ways in which a delivery ends. OnSlice first tries an event in a slice. That call is no attempt: it has no span
// of its own, and does not pass the router's middleware. If it fails, the event is delivered as a message.
var outcomes = []scenario{
	{
		name: "success", play: deliverA,
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1"),
			see("committed", "1"),
			see("hooks a", "applied"),
			see("spans a", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("outer a", "topic nil", but(onSlice, "")),
		},
	},
	{
		name: "success-of-three", play: sendABC,
		want: []line{
			see("calls", "a; b; c", but(onSlice, "a+b+c")),
			see("effects", "a; b; c"),
			see("inbox", "a done attempts=1, b done attempts=1, c done attempts=1"),
			see("committed", "3"),
			see("hooks a", "applied"),
			see("hooks b", "applied"),
			see("hooks c", "applied"),
			see("spans a", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("spans b", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("spans c", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("outer a", "topic nil", but(onSlice, "")),
			see("outer b", "topic nil", but(onSlice, "")),
			see("outer c", "topic nil", but(onSlice, "")),
		},
	},
	{
		name: "success-of-many-keys", racing: []string{"calls", "effects", "inbox", "hooks", "spans", "outer"},
		play: func(r *run) {
			var records []*kgo.Record
			for _, key := range strings.Split("abcdefghijkl", "") {
				records = append(records, withKey(key, record(key)))
			}
			r.settle(len(records), func() { r.send(records...) })
			r.seen.add("transactions", testkit.Scan[string](r.t, r.admin, `
				select case when count(distinct xmin::text) < count(*) then 'shared by ' else 'one each for ' end || count(*)
				  from effect where consumer = $1`, r.name))
		},
		want: []line{
			see("committed", "12"),
			see("transactions", "one each for 12", but(batch|onSlice, "shared by 12")),
		},
	},
	{
		name: "duplicate",
		play: func(r *run) { r.deliver(record("a"), record("a")) },
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied; duplicate"),
			see("spans a", "deliver applied; attempt applied; deliver duplicate; attempt duplicate",
				but(onSlice, "deliver applied; deliver duplicate")),
			see("outer a", "topic nil; topic nil", but(onSlice, "")),
		},
	},
	{
		name: "duplicate-arrives-with-its-original",
		play: func(r *run) { r.settle(2, func() { r.send(record("a"), record("a", labelKey, "copy")) }) },
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied"),
			see("hooks copy", "duplicate"),
			see("spans a", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("spans copy", "deliver duplicate; attempt duplicate"),
			see("outer a", "topic nil", but(onSlice, "")),
			see("outer copy", "topic nil"),
		},
	},
	{
		name: "mismatch",
		play: func(r *run) { r.deliver(record("a"), record("b", event.IDKey, "a")) },
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1, mismatch:d2f5bdb2bf29762595851011b6660746 dead attempts=1 deaths=1 permanent"),
			see("outbox", "dlq:mismatch:mismatch:d2f5bdb2bf29762595851011b6660746:1 permanent attempts=1"),
			see("committed", "2"),
			see("hooks a", "applied"),
			see("hooks b", "mismatched; dead permanent"),
			see("spans a", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("spans b", "deliver dead permanent; attempt permanent",
				but(onSlice, "deliver not_attempted; deliver dead permanent; attempt permanent")),
			see("outer a", "topic nil", but(onSlice, "")),
			see("outer b", "topic nil"),
		},
	},
	{
		name: "retry", play: deliverA, handle: failsAtFirst(2, errBroken),
		want: []line{
			see("calls", "a; a; a"),
			see("effects", "a"),
			see("inbox", "a done attempts=3", but(onSlice, "a done attempts=2")),
			see("committed", "1"),
			see("hooks a", "retried transient; retried transient; applied", but(onSlice, "retried transient; applied")),
			see("spans a", "deliver applied; attempt transient; attempt transient; attempt applied",
				but(onSlice, "deliver not_attempted; deliver applied; attempt transient; attempt applied")),
			see("outer a", "topic nil"),
		},
	},
	{
		name: "nack", play: deliverA, handle: failsAtFirst(2, errNack), retry: noRetries, racing: spansAndOthers,
		want: []line{
			see("calls", "a; a; a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1"),
			see("committed", "1"),
			see("hooks a", "applied"),
		},
	},
	{
		name: "dead-after-retries", play: deliverA, handle: fails("a", errBroken),
		want: []line{
			see("calls", "a; a; a", but(onSlice, "a; a; a; a")),
			see("inbox", "a dead attempts=3 deaths=1 transient"),
			see("outbox", "dlq:dead-after-retries:a:1 transient attempts=3"),
			see("committed", "1"),
			see("hooks a", "retried transient; retried transient; dead transient"),
			see("spans a", "deliver dead transient; attempt transient; attempt transient; attempt transient",
				but(onSlice, "deliver not_attempted; deliver dead transient; attempt transient; attempt transient; attempt transient")),
			see("outer a", "topic nil"),
		},
	},
	{
		name: "dead-at-once", handle: fails("a", event.Permanent(errBroken)), park: parking(2, inbox.Block),
		play: func(r *run) { r.deliver(record("a"), record("b"), record("a", labelKey, "copy")) },
		want: []line{
			see("calls", "a; b", but(onSlice, "a; a; b")),
			see("effects", "b"),
			see("inbox", "a dead attempts=1 deaths=1 permanent, b done attempts=1"),
			see("outbox", "dlq:dead-at-once:a:1 permanent attempts=1"),
			see("committed", "3"),
			see("hooks a", "dead permanent"),
			see("hooks b", "applied"),
			see("hooks copy", "duplicate", but(stock, "dead")), // a poisoned event has no inbox row
			see("spans a", "deliver dead permanent; attempt permanent",
				but(onSlice, "deliver not_attempted; deliver dead permanent; attempt permanent")),
			see("spans b", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("spans copy", "deliver duplicate; attempt duplicate", but(onSlice, "deliver duplicate")),
			see("outer a", "topic nil"),
			see("outer b", "topic nil", but(onSlice, "")),
			see("outer copy", "topic nil", but(onSlice, "")),
		},
	},
	{
		name: "panic", play: deliverA, retry: noRetries,
		handle: func(call) error { panic("broken") },
		want: []line{
			see("calls", "a", but(onSlice, "a; a")),
			see("inbox", "a dead attempts=1 deaths=1 panic"),
			see("outbox", "dlq:panic:a:1 panic attempts=1"),
			see("committed", "1"),
			see("hooks a", "dead panic"),
			see("spans a", "deliver dead panic; attempt panic",
				but(onSlice, "deliver not_attempted; deliver dead panic; attempt panic")),
			see("outer a", "topic nil"),
		},
	},
	{
		name: "timeout", play: deliverA, retry: noRetries, timeout: 500 * time.Millisecond,
		handle: func(c call) error {
			<-c.ctx.Done()
			return c.ctx.Err()
		},
		want: []line{
			see("calls", "a", but(onSlice, "a; a")),
			see("inbox", "a dead attempts=1 deaths=1 timeout"),
			see("outbox", "dlq:timeout:a:1 timeout attempts=1"),
			see("committed", "1"),
			see("hooks a", "dead timeout"),
			see("spans a", "deliver dead timeout; attempt timeout",
				but(onSlice, "deliver not_attempted; deliver dead timeout; attempt timeout")),
			see("outer a", "topic nil"),
		},
	},
	{
		name: "handler-commits", play: deliverA,
		handle: func(c call) error { return c.tx.Commit() },
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1"),
			see("committed", "1"),
			see("hooks a", "applied", but(onSlice, "duplicate")),
			see("spans a", "deliver applied; attempt applied",
				but(onSlice, "deliver not_attempted; deliver duplicate; attempt duplicate")),
			see("outer a", "topic nil"),
		},
	},
	{
		name: "one-of-three-fails", play: sendABC, retry: noRetries, handle: fails("b", errBroken),
		want: []line{
			see("calls", "a; b; c", but(onSlice, "a+b+c; a; b+c; b; b; c")),
			see("effects", "a; c"),
			see("inbox", "a done attempts=1, b dead attempts=1 deaths=1 transient, c done attempts=1"),
			see("outbox", "dlq:one-of-three-fails:b:1 transient attempts=1"),
			see("committed", "3"),
			see("hooks a", "applied"),
			see("hooks b", "dead transient"),
			see("hooks c", "applied"),
			see("spans a", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("spans b", "deliver dead transient; attempt transient",
				but(onSlice, "deliver not_attempted; deliver dead transient; attempt transient")),
			see("spans c", "deliver applied; attempt applied", but(onSlice, "deliver not_attempted; deliver applied")),
			see("outer a", "topic nil", but(onSlice, "")),
			see("outer b", "topic nil"),
			see("outer c", "topic nil", but(onSlice, "")),
		},
	},
	{
		name: "one-of-three-fails-and-is-named", play: sendABC, retry: noRetries, handle: fails("b", errNamed),
		want: []line{
			see("calls", "a; b; c", but(onSlice, "a+b+c; a; b; c")),
			see("effects", "a; c"),
			see("inbox", "a done attempts=1, b dead attempts=1 deaths=1 transient, c done attempts=1"),
			see("outbox", "dlq:one-of-three-fails-and-is-named:b:1 transient attempts=1"),
			see("committed", "3"),
			see("hooks a", "applied"),
			see("hooks b", "dead transient"),
			see("hooks c", "applied"),
			see("spans a", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("spans b", "deliver dead transient; attempt transient",
				but(onSlice, "deliver not_attempted; deliver dead transient; attempt transient")),
			see("spans c", "deliver applied; attempt applied", but(onSlice, "deliver not_attempted; deliver applied")),
			see("outer a", "topic nil", but(onSlice, "")),
			see("outer b", "topic nil"),
			see("outer c", "topic nil", but(onSlice, "")),
		},
	},
	{
		name: "one-of-three-keys-fails", handle: fails("b", errBroken), racing: []string{"calls", "spans", "outer"},
		play: func(r *run) {
			r.settle(3, func() { r.send(withKey("1", record("a")), withKey("2", record("b")), withKey("3", record("c"))) })
		},
		want: []line{
			see("effects", "a; c"),
			see("inbox", "a done attempts=1, b dead attempts=3 deaths=1 transient, c done attempts=1"),
			see("outbox", "dlq:one-of-three-keys-fails:b:1 transient attempts=3"),
			see("committed", "3"),
			see("hooks a", "applied"),
			see("hooks b", "retried transient; retried transient; dead transient"),
			see("hooks c", "applied"),
		},
	},
	{
		// Handle has no routes, so its handler gets every event. The same holds for the next two.
		name: "unknown-type",
		play: func(r *run) { r.deliver(record("a", event.TypeKey, "other.happened")) },
		want: []line{
			see("calls", "", but(handle, "a")),
			see("effects", "", but(handle, "a")),
			see("inbox", "a done attempts=1"),
			see("committed", "1"),
			see("hooks a", "applied"),
			see("spans a", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("outer a", "topic nil", but(onSlice, "")),
		},
	},
	{
		name: "no-type",
		play: func(r *run) { r.deliver(record("a", event.TypeKey, "")) },
		want: []line{
			see("calls", "", but(handle, "a")),
			see("effects", "", but(handle, "a")),
			see("inbox", "a dead attempts=1 deaths=1 permanent", but(handle, "a done attempts=1")),
			see("outbox", "dlq:no-type:a:1 permanent attempts=1", but(handle, "")),
			see("committed", "1"),
			see("hooks a", "dead permanent", but(handle, "applied")),
			see("spans a", "deliver dead permanent; attempt permanent", but(handle, "deliver applied; attempt applied")),
			see("outer a", "topic nil"),
		},
	},
	{
		name: "newer-version",
		play: func(r *run) { r.deliver(record("a", event.VersionKey, "2")) },
		want: []line{
			see("calls", "", but(handle, "a")),
			see("effects", "", but(handle, "a")),
			see("inbox", "a dead attempts=1 deaths=1 permanent", but(handle, "a done attempts=1")),
			see("outbox", "dlq:newer-version:a:1 permanent attempts=1", but(handle, "")),
			see("committed", "1"),
			see("hooks a", "dead permanent", but(handle, "applied")),
			see("spans a", "deliver dead permanent; attempt permanent", but(handle, "deliver applied; attempt applied")),
			see("outer a", "topic nil"),
		},
	},
	{
		name: "bad-payloads",
		play: func(r *run) { r.deliver(withPayload([]byte("{"), record("a")), withPayload(nil, record("b"))) },
		want: []line{
			see("inbox", "a dead attempts=1 deaths=1 permanent, b dead attempts=1 deaths=1 permanent"),
			see("outbox", "dlq:bad-payloads:a:1 permanent attempts=1; dlq:bad-payloads:b:1 permanent attempts=1"),
			see("committed", "2"),
			see("hooks a", "dead permanent"),
			see("hooks b", "dead permanent"),
			see("spans a", "deliver dead permanent; attempt permanent"),
			see("spans b", "deliver dead permanent; attempt permanent"),
			see("outer a", "topic nil"),
			see("outer b", "topic nil"),
		},
	},
}
