//go:build gate

package year_test

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// This file imports nothing of Millrace. The oracle knows the history, and sees only what a user can see: effects, records, which
// events the outbox and the archive have, and what Millrace reports.

type rule string

const (
	silentFault  rule = "an effect is missing or duplicated, and Millrace reports nothing"
	earlyDelete  rule = "an event was deleted while it was needed"
	eternalRow   rule = "an old row stays, and no command ends it"
	falseAlarm   rule = "a finding reports a loss in the log, and there is none"
	repeatedCall rule = "a call was repeated, and no case of the guide explains it"
	ignoredPause rule = "a paused consumer has taken an event from its topic"
	erasedStays  rule = "the payload of an erased event is stored"
	overtaken    rule = "an event has overtaken one that was to be handled again"
	stepFailed   rule = "a step failed"
	day               = 24 * time.Hour
	skipsAreKept      = 13 * day // a little less than the shortest dedup window
)

type oracle struct {
	events    []*fact
	readers   map[string]reader
	debts     map[pair]*debt
	disturbed map[string]bool // topics that have lost records or were replaced
	stale     bool            // the peer has changed since the shop's last reconciliation
	outlived  bool            // the shop has kept its events forever, but not its inbox rows

	provider provider
	sight
}

// sight is what the oracle saw after the last step.
type sight struct {
	now     time.Duration
	effects map[pair]int
	dead    map[pair]int
	waiting map[pair]int // parked or blocked
	outbox  map[string]bool
	inTopic map[string]bool
}

// gained returns the events that have taken effect in a consumer since this sight.
func (s sight) gained(consumer string, effects map[pair]int) (all []pair) {
	for p, n := range effects {
		if p.consumer == consumer && n > s.effects[p] {
			all = append(all, p)
		}
	}
	return all
}

// fact is an event that the shop has committed.
type fact struct {
	id, topic, customer string
	second              bool // of the type that not every release routes
	written             time.Duration
	sent                bool
	onlyInLog           bool // it was sent while PostgreSQL was the broker, and never to Kafka
	givenUp             bool // it was erased, or its topic retired
	missed              bool // a run reported that its record is lost, and nobody has sent it again or explained that
}

// reader is a consumer that has run.
type reader struct {
	topic     string
	second    bool // its newest release routes both types
	forgotten bool
}

type pair struct{ consumer, event string }

// debt says that a consumer is owed an event: the event was sent after the consumer first ran, or was in the topic while it ran.
type debt struct {
	due     bool          // the consumer has since read all that it could
	logged  bool          // and it logged an error while it did
	skipped time.Duration // when it first had no route for the event; 0 = never
	lapsed  bool          // it still had no route when the skip was old enough to be deleted
	failed  bool          // a faulty handler has attempted it, so it must never be skipped
	waived  bool          // a person has decided that the effect may be missing
	purged  bool          // a person has decided that it may happen again
	repeats int           // further effects that Millrace has reported
	granted int           // further effects that a person has asked for
}

// skipGone reports whether the event was skipped, and Millrace may have deleted that row.
func (d *debt) skipGone() bool { return d.lapsed || d.skipped > 0 && d.purged }

func newOracle() *oracle {
	return &oracle{
		readers: map[string]reader{}, debts: map[pair]*debt{}, disturbed: map[string]bool{},
		provider: provider{keys: map[string]string{}, recorded: map[string]time.Duration{}},
	}
}

func (o *oracle) wrote(e *fact) { o.events = append(o.events, e) }

func (o *oracle) saw(s sight) {
	o.sight = s
	for p, d := range o.debts {
		d.lapsed = d.lapsed || d.skipped > 0 && !o.readers[p.consumer].second && o.now-d.skipped > skipsAreKept
	}
}

func (o *oracle) failed(consumer string, ids []string) {
	o.owed(consumer, func(e *fact, d *debt) { d.failed = d.failed || e.second && slices.Contains(ids, e.id) })
}

func (o *oracle) declared(consumer, topic string, second bool) {
	if known, ok := o.readers[consumer]; (!ok || known.forgotten || second && !known.second) && homeOf(consumer) == peer {
		o.stale = true
	}
	o.readers[consumer] = reader{topic: topic, second: second}
}

func (o *oracle) event(id string) *fact {
	return o.events[slices.IndexFunc(o.events, func(e *fact) bool { return e.id == id })]
}

// logged is sent for the log in PostgreSQL, which the peer cannot read.
func (o *oracle) logged(id string) {
	e := o.event(id)
	if e.sent {
		return
	}
	for _, consumer := range consumersOf(shop) {
		if r := o.readers[consumer]; r.topic == e.topic {
			o.owe(consumer, e).waived = r.forgotten
		}
	}
	e.sent, e.onlyInLog = true, true
}

func (o *oracle) sent(id string) {
	e := o.event(id)
	for consumer, r := range o.readers {
		if r.topic == e.topic && !e.sent {
			o.owe(consumer, e).waived = r.forgotten
		}
	}
	e.sent, e.onlyInLog, e.missed = true, false, false
}

func (o *oracle) owe(consumer string, e *fact) *debt {
	if o.debts[pair{consumer, e.id}] == nil {
		o.debts[pair{consumer, e.id}] = &debt{}
	}
	return o.debts[pair{consumer, e.id}]
}

// owed calls visit for each event that a consumer is owed.
func (o *oracle) owed(consumer string, visit func(*fact, *debt)) {
	for _, e := range o.events {
		if d := o.debts[pair{consumer, e.id}]; d != nil {
			visit(e, d)
		}
	}
}

// resent follows a repair's duplicate. A consumer that lacks the event can read that duplicate only in its next shift.
func (o *oracle) resent(id string) {
	o.sent(id)
	for consumer := range o.readers {
		if d := o.debts[pair{consumer, id}]; d != nil && o.effects[pair{consumer, id}] == 0 {
			d.due = false
		}
	}
}

// ran follows a shift of the consumer. It checks the first rule for duplicated effects.
func (o *oracle) ran(consumer string, caughtUp, loggedError bool) {
	r := o.readers[consumer]
	for _, e := range o.events {
		if e.topic == r.topic && o.inTopic[e.id] || o.effects[pair{consumer, e.id}] > 0 {
			o.owe(consumer, e)
		}
	}
	o.owed(consumer, func(e *fact, d *debt) {
		effects := o.effects[pair{consumer, e.id}]
		if effects-1 > max(d.repeats, d.granted) && !loggedError && !d.purged {
			fail(silentFault, "%s has taken effect %d times in %s", e.id, effects, consumer)
		}
		d.repeats = max(0, effects-1)
		if caughtUp && !d.due {
			d.due, d.logged = true, loggedError
		}
		if caughtUp && effects == 0 && e.second && !r.second && d.skipped == 0 && !d.failed {
			d.skipped = o.now
		}
	})
}

// waited follows a shift of a paused consumer, and checks the fifth rule.
func (o *oracle) waited(consumer string, before sight) {
	for _, p := range before.gained(consumer, o.effects) {
		if before.waiting[p] == 0 {
			fail(ignoredPause, "%s has handled %s", consumer, p.event)
		}
	}
}

// lacks reports whether a consumer should still get the event.
func (o *oracle) lacks(consumer string, e *fact, d *debt) bool {
	r := o.readers[consumer]
	return o.effects[pair{consumer, e.id}] == 0 && !d.waived && !e.givenUp && !r.forgotten && (r.second || !e.second)
}

// finding is an open finding of a reconciliation.
type finding struct{ kind, subject, event, consumer, topic string }

// covers reports whether a finding tells an operator that a consumer may lack the event.
func (f finding) covers(consumer string, e *fact) bool {
	if f.kind == "behind_log" || f.kind == "skipped" {
		return f.consumer[strings.IndexByte(f.consumer, '/')+1:] == consumer && f.topic == e.topic
	}
	return f.kind == "missing_in_topic" && f.event == e.id
}

// reconciled checks the first rule for missing effects. namesSkips asks whether doctor tells of a consumer's skipped events.
// warned has the events that the run lists for a consumer without stored offsets.
func (o *oracle) reconciled(open []finding, warned map[pair]bool, namesSkips func(consumer string) bool) {
	o.stale = false
	for _, f := range open {
		handled := pair{f.consumer, f.event}
		if f.kind == "not_received" && o.effects[handled] > 0 && !o.debts[handled].purged ||
			f.kind == "missing_in_topic" && slices.ContainsFunc(o.events, func(e *fact) bool { return e.id == f.event && e.onlyInLog }) {
			fail(falseAlarm, "%v", f)
		}
	}
	for _, e := range o.events {
		e.missed = e.missed || !o.inTopic[e.id] && slices.ContainsFunc(open, func(f finding) bool { return f.covers("", e) })
	}
	for _, consumer := range sorted(o.readers) {
		skipsNamed := false
		o.owed(consumer, func(e *fact, d *debt) {
			switch {
			case !d.due || !o.lacks(consumer, e, d):
			case slices.ContainsFunc(open, func(f finding) bool { return f.covers(consumer, e) }):
			case d.logged && !o.outbox[e.id]: // no run can know of it
			case warned[pair{consumer, e.id}]:
			case consumer == loyalty && !o.outbox[e.id] && !o.inTopic[e.id]: // only stored offsets could tell of it
			case o.waiting[pair{consumer, e.id}] > 0: // for the next shift, as after a refill
			case d.failed && o.dead[pair{consumer, e.id}] > 0:
			case d.skipGone():
			case d.skipped > 0 && (skipsNamed || namesSkips(consumer)):
				skipsNamed = true
			default:
				fail(silentFault, "%s has not taken effect in %s; open findings: %v", e.id, consumer, open)
			}
		})
	}
}

// settings are what a cleaner must obey.
type settings struct {
	keep    time.Duration
	archive func(id string) bool // nil = nothing needs to be archived
}

// cleaned checks the second rule for the events that the outbox had before a step.
func (o *oracle) cleaned(before map[string]bool, s settings) {
	for _, e := range o.events {
		switch {
		case !before[e.id] || o.outbox[e.id]:
			continue
		case o.now-e.written < s.keep-day: // the real clock runs too
			fail(earlyDelete, "%s is %d days old, and events are kept for %d", e.id, (o.now-e.written)/day, s.keep/day)
		case e.givenUp:
			continue
		case s.archive != nil && !s.archive(e.id):
			fail(earlyDelete, "%s is not in the service's archive", e.id)
		case !e.sent:
			fail(earlyDelete, "%s was never sent", e.id)
		case e.missed:
			fail(earlyDelete, "%s was the last copy of a record that a run had reported lost", e.id)
		}
		for consumer := range o.readers {
			if d := o.debts[pair{consumer, e.id}]; d != nil && !d.skipGone() && o.lacks(consumer, e, d) && (homeOf(consumer) == shop || !o.stale) {
				fail(earlyDelete, "%s has not handled %s", consumer, e.id)
			}
		}
	}
}

// mayHold reports whether the history gives a reason to keep one of the outbox's events for a consumer.
func (o *oracle) mayHold(consumer string) (may bool) {
	o.owed(consumer, func(e *fact, d *debt) {
		may = may || o.outbox[e.id] && (o.effects[pair{consumer, e.id}] == 0 || d.purged || o.outlived && homeOf(consumer) == shop)
	})
	if consumer == loyalty { // it has no start, so even the events from before its time wait for it
		may = may || slices.ContainsFunc(o.events, func(e *fact) bool {
			return e.topic == o.readers[loyalty].topic && o.outbox[e.id] && o.effects[pair{loyalty, e.id}] == 0
		})
	}
	return may || o.disturbed[o.readers[consumer].topic]
}

// The rest are the decisions of a person.

func (o *oracle) waive(consumer string) { o.owed(consumer, func(_ *fact, d *debt) { d.waived = true }) }

func (o *oracle) waiveEvents(consumer string, ids []string) {
	o.owed(consumer, func(e *fact, d *debt) { d.waived = d.waived || slices.Contains(ids, e.id) })
}

// passedOver waives events, even those that the consumer is not owed yet.
func (o *oracle) passedOver(consumer string, ids []string) {
	for _, id := range ids {
		o.owe(consumer, o.event(id)).waived = true
	}
}

// refilledHandled grants one more effect to each handled event that waits in the inbox again.
func (o *oracle) refilledHandled(consumer string) {
	o.owed(consumer, func(e *fact, d *debt) {
		if p := (pair{consumer, e.id}); o.waiting[p] > 0 {
			d.granted = o.effects[p]
		}
	})
}

func (o *oracle) forgot(consumer string) {
	if r, ok := o.readers[consumer]; ok {
		r.forgotten = true
		o.readers[consumer] = r
		o.waive(consumer)
	}
}

func (o *oracle) explained(f finding) {
	for _, e := range o.events {
		e.missed = e.missed && !f.covers("", e)
	}
	for consumer := range o.readers {
		o.owed(consumer, func(e *fact, d *debt) {
			d.waived = d.waived || f.covers(consumer, e) && o.effects[pair{consumer, e.id}] == 0 && !o.inTopic[e.id] || f.covers(consumer, e) && f.kind == "skipped"
		})
	}
}

func (o *oracle) gaveUp(which func(*fact) bool) {
	for _, e := range o.events {
		e.givenUp = e.givenUp || which(e)
	}
}

func (o *oracle) purged(home string) {
	for _, consumer := range consumersOf(home) {
		o.owed(consumer, func(_ *fact, d *debt) { d.purged = d.purged || d.due })
	}
}

// backUp returns the function to call when the database is restored to this moment. Millrace then no longer knows what it has
// learnt since, and its consumers need another shift. They need not log a loss again that they had logged before the backup.
func (o *oracle) backUp(home string) (restored func()) {
	readers, failed, loggedLoss := maps.Clone(o.readers), map[*debt]bool{}, map[*debt]bool{}
	for p, d := range o.debts {
		failed[d] = d.failed
		loggedLoss[d] = d.due && d.logged && o.effects[p] == 0 && !o.outbox[p.event] && !o.inTopic[p.event]
	}
	sent, restoreCalls := map[*fact]bool{}, o.provider.backUp()
	for _, e := range o.events {
		sent[e] = e.sent
	}
	return func() {
		if home == shop {
			restoreCalls()
		}
		for _, consumer := range consumersOf(home) {
			o.owed(consumer, func(_ *fact, d *debt) { d.due, d.logged, d.failed = loggedLoss[d], loggedLoss[d], failed[d] })
			if then, ok := readers[consumer]; ok {
				o.readers[consumer] = then
				continue
			}
			delete(o.readers, consumer)
			maps.DeleteFunc(o.debts, func(p pair, _ *debt) bool { return p.consumer == consumer })
		}
		o.stale = true
		for _, e := range o.events {
			e.missed = e.missed && home != shop
			if home == shop && e.onlyInLog && !sent[e] { // the restore takes back the sending together with the effects
				e.sent, e.onlyInLog = false, false
				maps.DeleteFunc(o.debts, func(p pair, _ *debt) bool { return p.event == e.id })
			}
		}
	}
}

// switchedAgain follows the switch of a restored database. Its consumers could not read Kafka's records until now.
func (o *oracle) switchedAgain() {
	for _, consumer := range consumersOf(shop) {
		o.owed(consumer, func(e *fact, d *debt) { d.due = d.due && e.onlyInLog })
	}
}
