package lab

import (
	"fmt"
	"slices"
	"time"
)

// consumer judges what one consumer did.
func (j *judgement) consumer(c Consumer) {
	for _, event := range j.Committed {
		at := place{c.Name, event.EventID}
		if !slices.Contains(c.Topics, event.Topic) {
			continue
		}
		if n := j.effects[at]; n > 1 {
			j.add(DuplicatedEffect, event.EventID, fmt.Sprintf("%d times in %s", n, c.Name))
		} else if n == 1 && j.dead[at] {
			j.add(DuplicatedEffect, event.EventID, fmt.Sprintf("in effect and dead in %s, and nobody replayed it", c.Name))
		}
	}
	j.missing(c)
	j.order(c)
	if !j.BalancesUnread {
		j.balances(c)
	}
}

// missing looks for events the consumer is not done with.
func (j *judgement) missing(c Consumer) {
	passed := j.passed(c)
	for _, event := range j.Committed {
		if !slices.Contains(c.Topics, event.Topic) || j.handled(place{c.Name, event.EventID}) {
			continue
		}
		switch {
		case passed[event.EventID]:
			j.add(OffsetPastEvent, event.EventID, fmt.Sprintf("the offset of %s is past it, and it has neither effect nor dead letter", c.Name))
		case !j.Running && (j.RecordsUnread || j.onWire[event.EventID]):
			j.add(LostAtConsumer, event.EventID, fmt.Sprintf("neither effect nor dead letter in %s", c.Name))
		}
	}
}

// passed returns the events that have a record below the consumer's committed offset.
func (j *judgement) passed(c Consumer) map[string]bool {
	type partition struct {
		topic  string
		number int32
	}
	committed := map[partition]int64{}
	for _, o := range j.Offsets {
		if o.Consumer == c.Name {
			committed[partition{o.Topic, o.Partition}] = o.Committed
		}
	}
	passed := map[string]bool{}
	if len(committed) == 0 || j.RecordsUnread {
		return passed
	}
	for _, r := range j.Records {
		if r.Offset < committed[partition{r.Topic, r.Partition}] {
			passed[r.EventID] = true
		}
	}
	return passed
}

// order judges the sequence of first effects of each aggregate.
func (j *judgement) order(c Consumer) {
	if c.Unordered {
		return
	}
	highest := map[onTopic]int64{}
	seen := map[string]bool{}
	for _, e := range j.Effects {
		event, committed := j.committed[e.EventID]
		if e.Consumer != c.Name || !committed || e.Aggregate == (Aggregate{}) || seen[e.EventID] || j.outOfTurn(place{c.Name, e.EventID}) {
			continue
		}
		seen[e.EventID] = true
		at := onTopic{event.Topic, e.Aggregate}
		if e.Version < highest[at] {
			j.add(ReorderedInEffect, e.EventID, fmt.Sprintf("version %d of %s in %s, after version %d", e.Version, e.Aggregate, c.Name, highest[at]))
			continue
		}
		highest[at] = e.Version
	}
	for _, event := range j.Committed {
		at := place{c.Name, event.EventID}
		last, some := highest[onTopic{event.Topic, event.Aggregate}]
		if !some || event.Version >= last || j.outOfTurn(at) || j.handled(at) {
			continue
		}
		j.add(ReorderedInEffect, event.EventID, fmt.Sprintf("version %d of %s has no disposition in %s, and version %d is in effect",
			event.Version, event.Aggregate, c.Name, last))
	}
}

// balances compares each balance with the sum of its events, each counted once.
func (j *judgement) balances(c Consumer) {
	type sum struct {
		amount int64
		adds   bool // something in it is not zero
	}
	want := map[Aggregate]sum{}
	var aggregates []Aggregate
	for _, event := range j.Committed {
		if !slices.Contains(c.Topics, event.Topic) || j.effects[place{c.Name, event.EventID}] == 0 {
			continue
		}
		s, known := want[event.Aggregate]
		if !known {
			aggregates = append(aggregates, event.Aggregate)
		}
		want[event.Aggregate] = sum{s.amount + event.Amount, s.adds || event.Amount != 0}
	}
	there := map[Aggregate]bool{}
	for _, b := range j.Balances {
		if b.Consumer != c.Name {
			continue
		}
		there[b.Aggregate] = true
		if b.Amount != want[b.Aggregate].amount {
			j.add(WrongBalance, b.Aggregate.String(), fmt.Sprintf("%d in %s, and its events add up to %d", b.Amount, c.Name, want[b.Aggregate].amount))
		}
	}
	for _, a := range aggregates {
		if want[a].adds && !there[a] {
			j.add(WrongBalance, a.String(), fmt.Sprintf("none in %s, and its events add up to %d", c.Name, want[a].amount))
		}
	}
}

// strangers looks for effects and dead letters of events that were never committed for their consumer.
func (j *judgement) strangers() {
	topics := map[string][]string{}
	for _, c := range j.Consumers {
		topics[c.Name] = c.Topics
	}
	reported := map[place]bool{}
	look := func(what string, at place) {
		event, committed := j.committed[at.eventID]
		switch {
		case committed && slices.Contains(topics[at.consumer], event.Topic), reported[at]:
			return
		case committed:
			j.add(Phantom, at.eventID, fmt.Sprintf("%s in %s, and committed for topic %s", what, at.consumer, event.Topic))
		default:
			j.add(Phantom, at.eventID, fmt.Sprintf("%s in %s, and not committed", what, at.consumer))
		}
		reported[at] = true
	}
	for _, e := range j.Effects {
		look("in effect", place{e.Consumer, e.EventID})
	}
	for _, d := range j.DeadLetters {
		look("dead", place{d.Consumer, d.EventID})
	}
}

// causes holds the faults, sorted by start. until[i] is the latest end among the faults 0 to i.
type causes struct {
	from  []time.Time
	until []time.Time
}

func causesOf(h History) causes {
	faults := slices.SortedFunc(slices.Values(h.Faults), func(a, b Fault) int { return a.From.Compare(b.From) })
	var c causes
	for i, f := range faults {
		end := f.end().Add(h.Aftermath)
		if i > 0 && c.until[i-1].After(end) {
			end = c.until[i-1]
		}
		// A record's time has milliseconds.
		c.from, c.until = append(c.from, f.From.Truncate(time.Millisecond)), append(c.until, end)
	}
	return c
}

// between says whether a fault, or its aftermath, overlaps the time between two arrivals.
func (c causes) between(first, second time.Time) bool {
	if second.Before(first) {
		first, second = second, first
	}
	n, _ := slices.BinarySearchFunc(c.from, second, func(from, t time.Time) int {
		if from.After(t) {
			return 1
		}
		return -1
	})
	return n > 0 && !c.until[n-1].Before(first)
}
