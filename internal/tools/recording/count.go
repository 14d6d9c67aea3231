package recording

import (
	"github.com/millrace-go/millrace/lab"
)

// Counts summarises a history for a report.
type Counts struct {
	Committed      int // distinct events that must be delivered
	Published      int // committed events that are on their topic
	Records        int
	WireDuplicates int // records of an event that was on its topic before
	Effects        int // first effects of an event in a consumer
	Repeated       int // effects beyond the first
	Absorbed       int // duplicates on the wire that took no effect, for each consumer of the topic
	DeadLettered   int // distinct events of a consumer
	Replayed       int // dead letters that took effect
	Quarantined    int
	Faults         int
}

// Count returns the summary of a history.
func Count(h lab.History) Counts {
	counts := Counts{Records: len(h.Records), Faults: len(h.Faults)}
	topics := make(map[string]string, len(h.Committed))
	for _, c := range h.Committed {
		topics[c.EventID] = c.Topic
	}
	counts.Committed = len(topics)

	wire := make(map[eventInTopic]int, len(h.Records))
	for _, r := range h.Records {
		here := eventInTopic{r.Topic, r.EventID}
		wire[here]++
		if topic, committed := topics[r.EventID]; wire[here] > 1 {
			counts.WireDuplicates++
		} else if committed && topic == r.Topic {
			counts.Published++
		}
	}
	effects := make(map[place]int, len(h.Effects))
	for _, e := range h.Effects {
		at := place{e.Consumer, e.EventID}
		if effects[at]++; effects[at] == 1 {
			counts.Effects++
		} else {
			counts.Repeated++
		}
	}
	for _, c := range h.Consumers {
		for _, topic := range c.Topics {
			for here, n := range wire {
				if here.topic == topic {
					counts.Absorbed += max(0, n-max(1, effects[place{c.Name, here.eventID}]))
				}
			}
		}
	}
	dead := map[place]bool{}
	for _, d := range h.DeadLetters {
		at := place{d.Consumer, d.EventID}
		if !dead[at] {
			dead[at] = true
			counts.DeadLettered++
			if effects[at] > 0 {
				counts.Replayed++
			}
		}
	}
	quarantined := map[string]bool{}
	for _, q := range h.Quarantined {
		quarantined[q.EventID] = true
	}
	counts.Quarantined = len(quarantined)
	return counts
}

// eventInTopic is the key by which duplicates are found.
type eventInTopic struct{ topic, eventID string }

// place is an event in a consumer.
type place struct{ consumer, eventID string }
