//go:build gate

package parity_test

import (
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// sendDuringPause pauses the consumer, and checks that it leaves the event a alone.
func sendDuringPause(r *run) {
	require.NoError(r.t, r.store.Pause(r.t.Context(), r.name, operator, false))
	promised := time.Now().Add(3 * time.Second) // only a reader of the inbox logs a pause
	r.until("the consumer to notice its pause", func() bool {
		return r.logged(watermill.InfoLogLevel, "Consumer is paused") || r.way == stock && time.Now().After(promised)
	})
	r.send(record("a"))
	testkit.Never(r.t, func() bool { return r.seen.line("calls") != "" }, 200*time.Millisecond, tick)
}

// stopAndRestart stops the consumer once the event a has made the observation. The next consumer can handle the event.
func stopAndRestart(what, text string) func(*run) {
	return func(r *run) {
		r.send(record("a"))
		r.await(what, text)
		r.stop()
		r.look()
		r.mended.Store(true)
		r.settle(1, r.start)
	}
}

// afterCrashes delivers the event a after n processes have died with it. The last of them has left its note.
func afterCrashes(n int) func(*run) {
	return func(r *run) {
		testkit.Exec(r.t, r.admin, `insert into millrace.inbox_suspect (consumer, event_id, crashes, process)
			values ($1, 'a', $2, gen_random_uuid())`, r.name, n-1)
		r.start()
		r.deliver(record("a"))
	}
}

// readNote observes the crash note that an event has while its handler runs.
func readNote(c call) error {
	var note string
	err := c.tx.QueryRowContext(c.ctx, `select coalesce(max('crashes=' || crashes), 'none') from millrace.inbox_suspect
		where consumer = $1 and event_id = $2`, c.name, c.event).Scan(&note)
	c.seen.add("note "+c.event, note)
	return err
}

// interruptions are not the fault of an event, and use up no attempt. Only repeated crashes make a dead letter.
var interruptions = []scenario{
	{
		name: "pause",
		play: func(r *run) {
			sendDuringPause(r)
			r.look()
			r.settle(1, func() { require.NoError(r.t, r.store.Resume(r.t.Context(), r.name, operator, false)) })
		},
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "no row; a done attempts=1"),
			see("committed", "1"),
			see("hooks a", "applied"),
			see("spans a", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("outer a", "topic nil", but(onSlice, "")),
		},
	},
	{
		name: "shutdown-during-pause", play: sendDuringPause, racing: []string{"spans", "outer"},
		want: []line{
			see("inbox", "no row"),
			see("committed", "0"),
		},
	},
	{
		name: "outage", racing: []string{"hooks", "spans", "outer"},
		handle: func(c call) error {
			if c.n == 1 {
				c.network.cut()
			}
			_, err := c.tx.ExecContext(c.ctx, "select")
			return err
		},
		play: func(r *run) {
			r.send(record("a"))
			if r.way == onSlice { // the poll for parked events may notice the outage first, and the event then waits without an attempt
				r.until("the consumer to notice the outage", func() bool { return r.logged(watermill.ErrorLogLevel, "The database is away") })
			} else {
				r.await("hooks a", "retried infrastructure")
			}
			r.look()
			r.settle(1, r.network.mend)
		},
		want: []line{
			see("calls", "a; a"),
			see("effects", "a"),
			see("inbox", "no row; a done attempts=1"),
			see("committed", "1"),
		},
	},
	{
		name: "outage-of-another-service", play: deliverA, retry: middleware.Retry{MaxRetries: 1},
		handle: failsAtFirst(3, fmt.Errorf("%w: %w", inbox.ErrInfrastructure, errBroken)),
		want: []line{
			see("calls", "a; a; a; a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1"),
			see("committed", "1"),
			see("hooks a", "retried infrastructure; retried infrastructure; applied",
				but(onSlice, "retried infrastructure; applied")),
			see("spans a", "deliver infrastructure; attempt infrastructure; attempt infrastructure; deliver applied; "+
				"attempt infrastructure; attempt applied",
				but(onSlice, "deliver not_attempted; deliver infrastructure; attempt infrastructure; attempt infrastructure; "+
					"deliver applied; attempt applied")),
			see("outer a", "topic error handler's infrastructure; topic nil",
				but(composed, "topic nil nacked; topic nil")), // a PoisonQueue in front would take the error
		},
	},
	{
		name: "shutdown-lets-the-handler-finish",
		handle: func(c call) error {
			select {
			case <-event.Stopping(c.ctx):
			case <-c.ctx.Done():
			}
			return c.ctx.Err()
		},
		play: func(r *run) {
			r.send(record("a"))
			r.await("calls", "a")
		},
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
		name: "shutdown-cancels-the-handler", grace: 500 * time.Millisecond, play: stopAndRestart("waits a", "for its context"),
		handle: func(c call) error {
			if c.mended.Load() {
				return nil
			}
			c.seen.add("waits a", "for its context")
			<-c.ctx.Done()
			return event.Permanent(errBroken)
		},
		want: []line{
			see("calls", "a; a"),
			see("effects", "a"),
			see("inbox", "no row; a done attempts=1"),
			see("committed", "0; 1"),
			see("waits a", "for its context"),
			see("hooks a", "applied"),
			see("spans a", "deliver not_attempted; attempt not_attempted; deliver applied; attempt applied",
				but(onSlice, "deliver not_attempted; deliver not_attempted; deliver applied; attempt applied")),
			see("outer a", "topic nil nacked; topic nil", but(onSlice, "topic nil"),
				but(subscribed, "topic error handler's not-attempted permanent; topic nil")), // it has no Drain
		},
	},
	{
		name: "shutdown-between-attempts", retry: middleware.Retry{InitialInterval: time.Hour, MaxInterval: time.Hour},
		handle: fails("a", errBroken), play: stopAndRestart("spans a", "attempt transient"),
		want: []line{
			see("calls", "a; a", but(onSlice, "a; a; a")),
			see("effects", "a"),
			see("inbox", "no row; a done attempts=1"),
			see("committed", "0; 1"),
			see("hooks a", "applied"),
			see("spans a", "deliver not_attempted; attempt transient; deliver applied; attempt applied",
				but(onSlice, "deliver not_attempted; deliver not_attempted; attempt transient; deliver not_attempted; "+
					"deliver applied; attempt applied")),
			see("outer a", "topic nil nacked; topic nil", but(subscribed, "topic error handler's infrastructure not-attempted; topic nil")),
		},
	},
	{
		name: "crash-note-after-a-start", cold: true, handle: readNote,
		play: func(r *run) {
			r.start()
			r.deliver(record("a"))
		},
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1"),
			see("note a", "crashes=0"),
			see("committed", "1"),
			see("hooks a", "applied"),
			see("spans a", "deliver applied; attempt applied",
				but(onSlice, "deliver not_attempted; deliver applied; attempt applied")),
			see("outer a", "topic nil"),
		},
	},
	{
		name: "no-crash-note-later", play: deliverA, handle: readNote,
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1"),
			see("note a", "none"),
			see("committed", "1"),
			see("hooks a", "applied"),
			see("spans a", "deliver applied; attempt applied", but(onSlice, "deliver applied")),
			see("outer a", "topic nil", but(onSlice, "")),
		},
	},
	{
		name: "suspect-runs-alone", cold: true, alone: true, play: afterCrashes(6), handle: readNote,
		want: []line{
			see("calls", "a"),
			see("effects", "a"),
			see("inbox", "a done attempts=1"),
			see("note a", "crashes=6"),
			see("committed", "1"),
			see("hooks a", "applied"),
			see("spans a", "deliver applied; attempt applied",
				but(onSlice, "deliver not_attempted; deliver applied; attempt applied")),
			see("outer a", "topic nil"),
		},
	},
	{
		name: "dead-after-crashes", cold: true, alone: true, play: afterCrashes(7),
		want: []line{
			see("inbox", "a dead attempts=7 deaths=1 crash"),
			see("outbox", "dlq:dead-after-crashes:a:1 crash attempts=7"),
			see("committed", "1"),
			see("hooks a", "dead crash"),
			see("spans a", "deliver dead crash", but(onSlice, "deliver not_attempted; deliver dead crash")),
			see("outer a", "topic nil"),
		},
	},
}
