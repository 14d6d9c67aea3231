package witness

import (
	"context"
	"maps"
	"slices"
	"time"
)

// Committed is the state of an event whose record lies below the committed offset of a Group.
const Committed = "offset_committed"

// maxLosses limits the ranges that a Passage keeps. The last one then covers all further losses.
const maxLosses = 100

// Group is a consumer group of which only the committed offsets are known. It is its own single reader.
type Group struct {
	Name   string
	Topics []string
	// Look returns the partitions of those topics that exist.
	Look func(ctx context.Context, topics []string) ([]Partition, error)
	// Past returns the group's Mark in the newest run that has one. Unlike the Mark that Open gets, it outlives the proof.
	Past func(ctx context.Context) (Mark, error)

	passages map[string]Passages
	caughtUp map[string]bool // the group has read all that the topic ever had
}

// Partition is a partition with a group's committed offset, which is -1 if there is none.
type Partition struct {
	Topic                 string
	Number                int32
	Start, End, Committed int64
}

// Passages says how far a group has come in a topic.
type Passages struct {
	TopicID    string            `json:"topic_id"`
	Partitions map[int32]Passage `json:"partitions"`
}

// Passage says how far a group has come in a partition. Kafka keeps no history of offsets, so each run hands this on to the next.
type Passage struct {
	Committed int64      `json:"committed"`
	Start     int64      `json:"start"`
	Decided   int64      `json:"decided"`        // each offset before it is read, or in Lost
	Lost      [][2]int64 `json:"lost,omitempty"` // the first offset of each range, and the one after it
}

// Open reads the group's offsets. The account is Changed if one has gone back or expired.
func (g *Group) Open(ctx context.Context, topics map[string]string, then Mark) (Account, error) {
	past, err := g.Past(ctx)
	if err != nil {
		return Account{}, err
	}
	// A topic that is no longer listed still counts, until it is forgotten.
	g.passages, g.caughtUp = map[string]Passages{}, map[string]bool{}
	for _, topic := range slices.AppendSeq(slices.Clone(g.Topics), maps.Keys(past.Passages)) {
		if id, written := topics[topic]; written {
			g.passages[topic], g.caughtUp[topic] = Passages{id, map[int32]Passage{}}, true
		}
	}
	partitions, err := g.Look(ctx, slices.Sorted(maps.Keys(g.passages)))
	if err != nil {
		return Account{}, err
	}
	account, moved := Account{Mark: Mark{Passages: g.passages}}, map[string]*time.Time{}
	for _, p := range partitions {
		before, known := past.passage(p, topics[p.Topic])
		now := before.next(p, known)
		g.passages[p.Topic].Partitions[p.Number] = now
		g.caughtUp[p.Topic] = g.caughtUp[p.Topic] && now.Committed == p.End && len(now.Lost) == 0
		if known && now.Committed > before.Committed {
			moved[p.Topic] = new(time.Now())
		}
		if proven, _ := then.passage(p, topics[p.Topic]); now.Committed < proven.Committed {
			account.Changed = true
		}
	}
	for _, topic := range g.Topics {
		account.Readers = append(account.Readers, Reader{Name: g.Name, Topic: topic, Active: moved[topic]})
	}
	return account, nil
}

func (m Mark) passage(p Partition, topicID string) (Passage, bool) {
	passage, known := m.Passages[p.Topic].Partitions[p.Number]
	if !known || m.Passages[p.Topic].TopicID != topicID || passage.Decided > p.End { // the partition was recreated or truncated
		return Passage{}, false
	}
	return passage, true
}

// next returns the passage that follows from an earlier one. A group that resumes skips deleted records without a trace, so a record is
// lost unless the group was seen past it before it was deleted. Only the first look has to believe the offset.
func (p Passage) next(now Partition, known bool) Passage {
	p.Committed, p.Start, p.Lost = max(now.Committed, 0), now.Start, slices.Clone(p.Lost)
	if p.Committed > now.End { // an offset of another topic with this name
		p.Committed = 0
	}
	if !known {
		p.Decided = p.Committed
	}
	switch last := len(p.Lost) - 1; {
	case p.Decided >= now.Start:
	case last >= 0 && (p.Lost[last][1] == p.Decided || len(p.Lost) == maxLosses):
		p.Lost[last][1] = now.Start
	default:
		p.Lost = append(p.Lost, [2]int64{p.Decided, now.Start})
	}
	p.Decided = max(p.Decided, p.Committed, now.Start)
	return p
}

// States compares the events' offsets with those that Open has read.
func (g *Group) States(_ context.Context, reader Reader, events []Event) ([]string, error) {
	partitions := g.passages[reader.Topic].Partitions
	states := make([]string, len(events))
	for i, e := range events {
		p := partitions[e.Partition]
		switch {
		case !e.sent() || len(partitions) == 0:
		case e.Offset < 0: // the publisher did not tell
			if g.caughtUp[reader.Topic] {
				states[i] = Committed
			}
		case slices.ContainsFunc(p.Lost, func(r [2]int64) bool { return r[0] <= e.Offset && e.Offset < r[1] }):
			states[i] = Lost
		case e.Offset < max(p.Committed, p.Start):
			states[i] = Committed
		}
	}
	return states, nil
}
