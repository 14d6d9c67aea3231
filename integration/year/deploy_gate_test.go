//go:build gate

package year_test

import (
	"strings"
	"time"

	"github.com/millrace-go/millrace/inbox"
)

// release says how the code that a consumer runs in one shift differs from its newest.
type release struct {
	firstTypeOnly   bool
	firstFormatOnly bool
	faulty          bool   // the handler of the second type fails for good
	stuck           string // the event that prices nacks without end
	triage          bool   // prices also reads its poison topic
}

// leavesEvents reports whether the release needs a newer process for some events.
func (r release) leavesEvents() bool { return r.firstTypeOnly || r.firstFormatOnly }

// deploy starts a process of the newest release, and then gives events to one that lacks their type or their format.
func (w *world) deploy(verb string, c *consumer, events int) {
	stable, db := c.routes, w.db[homeOf(c.name)]
	defer func() { c.routes = stable }()
	c.routes = true
	w.work(shift{})
	if verb == "outage" && c.deployed { // the newest process is cut off instead of stopped, and is the last to come back
		must(db.Exec("update millrace.inbox_process set stopped = false where consumer = $1", c.name))
		w.pass(3 * time.Minute)
		defer func() {
			must(db.Exec("update millrace.inbox_process set stopped = true, seen_at = millrace.clock() where consumer = $1", c.name))
		}()
	}
	s := shift{topic: c.topic, events: events, releases: map[string]release{c.name: {firstTypeOnly: true}}}
	if verb == "new-format" {
		s.format, s.releases[c.name] = 2, release{firstFormatOnly: true}
	}
	w.work(s)
}

// deployFaulty adds the second route with a handler that makes dead letters.
func (w *world) deployFaulty(c *consumer, events int) {
	c.routes = true
	w.work(shift{topic: c.topic, events: events, releases: map[string]release{c.name: {faulty: true}}})
	w.oracle.failed(c.name, w.deadLetters(c))
}

func (w *world) deadLetters(c *consumer) []string {
	return w.db[homeOf(c.name)].column("select event_id from millrace.inbox where consumer = $1 and state = 'dead' order by event_id", c.name)
}

// replay does without the command, which would wait for a consumer that runs only in the next shift.
func (w *world) replay(c *consumer) {
	if !c.deployed || c.paused {
		return
	}
	store := must(inbox.NewStore(w.db[homeOf(c.name)].DB, inbox.Config{}))
	for _, id := range w.deadLetters(c) {
		check(store.Replay(w.t.Context(), c.name, id, inbox.By{Actor: "operator", Reason: "year"}))
	}
	w.work(shift{})
}

// discard gives up the dead letters, and the waiting events of a consumer that will not run again.
func (w *world) discard(c *consumer) {
	ids := w.db[homeOf(c.name)].column(`select event_id from millrace.inbox
		where consumer = $1 and (state = 'dead' or state in ('parked', 'blocked') and not $2)`, c.name, c.deployed)
	if len(ids) > 0 {
		w.millrace(homeOf(c.name), "dlq discard %s --consumer %s --reason year --yes", strings.Join(ids, " "), c.name)
		w.oracle.waiveEvents(c.name, ids)
	}
}

func (w *world) dismiss(c *consumer) {
	ids := w.db[homeOf(c.name)].column("select event_id from millrace.inbox where consumer = $1 and skip = 'open'", c.name)
	if len(ids) > 0 {
		w.millrace(homeOf(c.name), "inbox dismiss --consumer %s --topic %s --type %s --reason year --yes", c.name, c.topic, secondType)
		w.oracle.waiveEvents(c.name, ids)
	}
}
