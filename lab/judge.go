package lab

import (
	"fmt"
	"strconv"
)

// Judge returns the violations in a history, or nil if there are none. The same history always gives the same order. Time and
// memory grow in proportion to the history. Judge does not change h.
//
// Each violation is reported once, under its most specific kind. A missing record with a receipt is ReceiptWithoutRecord, not
// LostAtRelay. A missing effect below the group's offset is OffsetPastEvent, not LostAtConsumer.
func Judge(h History) []Violation {
	j := newJudgement(h)
	j.operations()
	j.outbox()
	j.wire()
	j.relay()
	for _, c := range h.Consumers {
		j.consumer(c)
	}
	j.strangers()
	j.settlements()
	j.unfinished()
	return j.violations
}

// place identifies an event in one consumer.
type place struct{ consumer, eventID string }

// judgement is a history with indexes, and the violations found so far.
type judgement struct {
	History
	violations []Violation

	committed map[string]Committed
	onWire    map[string]bool // in its own topic
	given     map[string]bool // quarantined
	effects   map[place]int
	dead      map[place]bool // false: replayed
	parked    map[place]bool
	causes    causes
}

func newJudgement(h History) *judgement {
	j := &judgement{
		History:   h,
		committed: make(map[string]Committed, len(h.Committed)), onWire: make(map[string]bool, len(h.Committed)),
		given: map[string]bool{}, effects: make(map[place]int, len(h.Effects)), dead: map[place]bool{}, parked: map[place]bool{},
		causes: causesOf(h),
	}
	j.Committed = make([]Committed, 0, len(h.Committed))
	for _, c := range h.Committed {
		if _, twice := j.committed[c.EventID]; twice {
			j.add(Atomicity, c.EventID, "two changes in the business table stand for it")
			continue
		}
		j.committed[c.EventID] = c
		j.Committed = append(j.Committed, c)
	}
	for _, q := range h.Quarantined {
		j.given[q.EventID] = true
	}
	for _, e := range h.Effects {
		j.effects[place{e.Consumer, e.EventID}]++
	}
	for _, d := range h.DeadLetters {
		at := place{d.Consumer, d.EventID}
		j.dead[at] = j.dead[at] || !d.Replayed
	}
	for _, u := range h.Unfinished {
		if u.EventID != "" {
			j.parked[place{u.Consumer, u.EventID}] = true
		}
	}
	return j
}

func (j *judgement) add(kind Kind, subject, detail string) {
	j.violations = append(j.violations, Violation{Kind: kind, Subject: subject, Detail: detail})
}

// handled reports whether the event took effect or is a dead letter. In a running history, a parked event also counts.
func (j *judgement) handled(at place) bool {
	return j.effects[at] > 0 || j.dead[at] || j.Running && j.parked[at]
}

// outOfTurn reports whether the event may take effect after later versions of its aggregate.
func (j *judgement) outOfTurn(at place) bool {
	_, died := j.dead[at]
	return died || j.given[at.eventID] || !j.committed[at.eventID].DeliverAt.IsZero()
}

// operations compares the outcomes that the writers saw with the business table.
func (j *judgement) operations() {
	told := make(map[string]Outcome, len(j.Operations))
	for _, o := range j.Operations {
		switch known := told[o.ID]; {
		case known == OK, o.Outcome == OK:
			told[o.ID] = OK
		case known == Failed || known == "":
			told[o.ID] = o.Outcome
		}
	}
	judged := make(map[string]bool, len(told))
	for _, o := range j.Operations {
		if judged[o.ID] {
			continue
		}
		judged[o.ID] = true
		there := 0
		for _, id := range o.EventIDs {
			if _, committed := j.committed[id]; committed {
				there++
			}
		}
		switch {
		case told[o.ID] == Failed && there > 0:
			j.add(Atomicity, o.ID, "rolled back, and its change is there")
		case told[o.ID] == OK && there == 0 && len(o.EventIDs) > 0:
			j.add(Atomicity, o.ID, "acknowledged, and its change is not there")
		case there > 0 && there < len(o.EventIDs):
			j.add(Atomicity, o.ID, fmt.Sprintf("%d of its %d events are there", there, len(o.EventIDs)))
		}
	}
}

// outbox compares the outbox with the committed events.
func (j *judgement) outbox() {
	if j.OutboxUnread {
		return
	}
	rows := make(map[string]int, len(j.Outbox))
	for _, id := range j.Outbox {
		rows[id]++
		if _, committed := j.committed[id]; !committed && rows[id] == 1 {
			j.add(Atomicity, id, "in the outbox, and not committed")
		}
	}
	for _, c := range j.Committed {
		if n := rows[c.EventID]; n > 1 || n == 0 && !j.Running {
			j.add(Atomicity, c.EventID, fmt.Sprintf("%d rows in the outbox", n))
		}
	}
}

// settlements checks that only the latest owner wrote to each shard.
func (j *judgement) settlements() {
	latest := map[int]Settlement{}
	for _, s := range j.Settlements {
		last, known := latest[s.Shard]
		subject := "shard " + strconv.Itoa(s.Shard)
		switch {
		case !known:
			latest[s.Shard] = s // what was before is not known
		case s.Claim:
			if s.ClaimVersion != last.ClaimVersion+1 {
				j.add(Unfenced, subject, fmt.Sprintf("claim version %d came after %d", s.ClaimVersion, last.ClaimVersion))
			}
			latest[s.Shard] = s
		case s.ClaimVersion != last.ClaimVersion:
			j.add(Unfenced, subject, fmt.Sprintf("%s under claim version %d, and the latest was %d", s.What, s.ClaimVersion, last.ClaimVersion))
		case s.Token != "" && last.Token != "" && s.Token != last.Token:
			j.add(Unfenced, subject, fmt.Sprintf("%s under token %s, and the latest was %s", s.What, s.Token, last.Token))
		}
	}
}

// unfinished judges that nothing is left to do.
func (j *judgement) unfinished() {
	if j.Running {
		return
	}
	for _, u := range j.Unfinished {
		j.add(Stuck, u.Subject, u.Detail)
	}
	for _, o := range j.Offsets {
		if behind := o.End - max(o.Committed, 0); behind > 0 {
			j.add(Stuck, o.Consumer, fmt.Sprintf("%d records behind in %s/%d", behind, o.Topic, o.Partition))
		}
	}
}

// Violation is one broken guarantee.
type Violation struct {
	Kind    Kind
	Subject string // an event_id, an aggregate, a shard
	Detail  string
}

// String returns the violation as one line.
func (v Violation) String() string { return fmt.Sprintf("%s: %s: %s", v.Kind, v.Subject, v.Detail) }

// Kind names the guarantee that a violation breaks.
type Kind string

// The kinds of violations.
const (
	// Atomicity means that a committed event does not have exactly one outbox row, or that an outbox row has no committed event.
	// It is also reported if a writer was told the wrong outcome.
	Atomicity Kind = "atomicity"
	// Phantom means that a record, an effect or a dead letter has no committed event.
	Phantom Kind = "phantom"
	// Fork means that one event_id has two payloads, or that an aggregate version has two event_ids in one topic and event type.
	Fork Kind = "fork"
	// LostAtRelay means that a committed event is neither on its topic nor quarantined.
	LostAtRelay Kind = "lost at the relay"
	// ReceiptWithoutRecord means that an event has a receipt but is not on its topic.
	ReceiptWithoutRecord Kind = "receipt without record"
	// LostAtConsumer means that a committed event is on its topic but has neither an effect nor a dead letter.
	LostAtConsumer Kind = "lost at the consumer"
	// OffsetPastEvent means that a group committed its offset past an event that it has not handled.
	OffsetPastEvent Kind = "offset past an event"
	// DuplicatedEffect means that an event has two effects, or an effect and a dead letter without an audited replay.
	DuplicatedEffect Kind = "duplicated effect"
	// WrongBalance means that a balance differs from the sum of the distinct events that took effect.
	WrongBalance Kind = "wrong balance"
	// ReorderedOnWire means that an aggregate is on two partitions of a topic, or that its first arrivals are not in version order.
	// It is also reported for a scheduled event that was sent too early. A late duplicate is allowed.
	ReorderedOnWire Kind = "reordered on the wire"
	// ReorderedInEffect means that an aggregate's first effects are not in version order, or that a version took effect while an
	// earlier version is not handled.
	ReorderedInEffect Kind = "reordered in effect"
	// Unfenced means that a write under an old claim took effect, or that a claim did not raise claim_version by exactly one.
	Unfenced Kind = "unfenced"
	// Stuck means that work is unfinished although nothing is running.
	Stuck Kind = "stuck"
	// UnexplainedDuplicate means that an event is on its topic twice, with no fault or takeover between the arrivals.
	UnexplainedDuplicate Kind = "unexplained duplicate"
)
