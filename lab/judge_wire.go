package lab

import (
	"fmt"
	"time"
)

// onTopic is an aggregate in a topic.
type onTopic struct {
	topic     string
	aggregate Aggregate
}

// version identifies an aggregate version. Only one event may have it.
type version struct {
	onTopic
	version   int64
	eventType string
}

// eventInTopic is the key by which duplicates are found.
type eventInTopic struct{ topic, eventID string }

// lastRecord is the latest record of an event in a topic.
type lastRecord struct {
	at       time.Time
	reported bool
}

// sequence is how far an aggregate has come in a topic.
type sequence struct {
	partition   int32
	split       bool
	highest     int64
	scheduled   time.Time
	scheduledID string
}

// wire checks the records for consistency and compares them with the committed events.
func (j *judgement) wire() {
	if j.RecordsUnread {
		j.forks(nil)
		return
	}
	j.forks(j.Records)
	seen := make(map[eventInTopic]lastRecord, len(j.Records))
	sequences := map[onTopic]*sequence{}
	for _, r := range j.Records {
		c, committed := j.committed[r.EventID]
		here := eventInTopic{r.Topic, r.EventID}
		last, again := seen[here]
		switch {
		case committed && c.Topic == r.Topic:
			j.onWire[r.EventID] = true
		case again:
		case committed:
			j.add(Phantom, r.EventID, fmt.Sprintf("in topic %s, and committed for %s", r.Topic, c.Topic))
		default:
			j.add(Phantom, r.EventID, fmt.Sprintf("at %s, and not committed", r.at()))
		}
		if again && !last.reported && !j.causes.between(last.at, r.Time) {
			last.reported = true
			j.add(UnexplainedDuplicate, r.EventID, fmt.Sprintf("again at %s, and nothing had gone wrong", r.at()))
		}
		last.at = r.Time
		seen[here] = last
		if r.Aggregate != (Aggregate{}) && committed {
			j.wireOrder(sequences, r, c, again || j.given[r.EventID])
		}
	}
}

// wireOrder checks a record's position in the sequence of its aggregate.
func (j *judgement) wireOrder(sequences map[onTopic]*sequence, r Record, c Committed, late bool) {
	at := onTopic{r.Topic, r.Aggregate}
	l := sequences[at]
	if l == nil {
		l = &sequence{partition: r.Partition}
		sequences[at] = l
	}
	if r.Partition != l.partition && !l.split {
		l.split = true
		j.add(ReorderedOnWire, r.Aggregate.String(), fmt.Sprintf("in partitions %d and %d of %s", l.partition, r.Partition, r.Topic))
	}
	switch {
	case late || l.split: // Duplicates and quarantined events may be late. Partitions have no common order.
	case !c.DeliverAt.IsZero():
		if r.Time.Before(c.DeliverAt.Truncate(time.Millisecond)) {
			j.add(ReorderedOnWire, r.EventID, fmt.Sprintf("at %s, before its time", r.at()))
		}
		if c.DeliverAt.Before(l.scheduled) {
			j.add(ReorderedOnWire, r.EventID, fmt.Sprintf("at %s, after %s, which was scheduled for later", r.at(), l.scheduledID))
			return
		}
		l.scheduled, l.scheduledID = c.DeliverAt, r.EventID
	case r.Version < l.highest:
		j.add(ReorderedOnWire, r.EventID, fmt.Sprintf("version %d of %s at %s, after version %d", r.Version, r.Aggregate, r.at(), l.highest))
	default:
		l.highest = r.Version
	}
}

// forks finds event_ids with two payloads and versions with two event_ids.
func (j *judgement) forks(records []Record) {
	payloads := make(map[string]Hash, len(j.Committed))
	ids := make(map[version]string, len(j.Committed))
	forked := map[string]bool{}
	look := func(eventID string, hash Hash, v version) {
		if known := payloads[eventID]; !known.known() {
			payloads[eventID] = hash
		} else if hash.known() && hash != known && !forked[eventID] {
			forked[eventID] = true
			j.add(Fork, eventID, fmt.Sprintf("two payloads, %s and %s", known, hash))
		}
		if v.aggregate == (Aggregate{}) {
			return
		}
		if other, known := ids[v]; !known {
			ids[v] = eventID
		} else if other != eventID && !forked[eventID] {
			forked[eventID] = true
			j.add(Fork, eventID, fmt.Sprintf("%s has the same version %d of %s", other, v.version, v.aggregate))
		}
	}
	for _, c := range j.Committed {
		look(c.EventID, c.PayloadHash, version{onTopic{c.Topic, c.Aggregate}, c.Version, c.EventType})
	}
	for _, r := range records {
		look(r.EventID, r.PayloadHash, version{onTopic{r.Topic, r.Aggregate}, r.Version, r.EventType})
	}
}

// relay checks that every committed event and every receipt has a record.
func (j *judgement) relay() {
	if j.RecordsUnread {
		return
	}
	receipts := make(map[string]bool, len(j.Receipts))
	for _, r := range j.Receipts {
		if !receipts[r.EventID] && !j.onWire[r.EventID] {
			j.add(ReceiptWithoutRecord, r.EventID, "the broker does not have it")
		}
		receipts[r.EventID] = true
	}
	if j.Running {
		return
	}
	for _, c := range j.Committed {
		if !j.onWire[c.EventID] && !j.given[c.EventID] && !receipts[c.EventID] {
			j.add(LostAtRelay, c.EventID, fmt.Sprintf("not in topic %s", c.Topic))
		}
	}
}

func (r Record) at() string { return fmt.Sprintf("%s/%d/%d", r.Topic, r.Partition, r.Offset) }
