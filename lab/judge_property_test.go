package lab_test

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/millrace-go/millrace/lab"
)

// drawHistory makes a history in which everything that is allowed may have happened.
func drawHistory(t *rapid.T) lab.History {
	h := lab.History{Aftermath: time.Duration(rapid.IntRange(0, 1000).Draw(t, "aftermath")) * time.Millisecond}
	topics := []string{"orders", "parcels"}[:rapid.IntRange(1, 2).Draw(t, "topics")]
	for n := range rapid.IntRange(1, 3).Draw(t, "consumers") {
		h.Consumers = append(h.Consumers, lab.Consumer{
			Name: fmt.Sprintf("consumer-%d", n), Topics: topics[:rapid.IntRange(1, len(topics)).Draw(t, "subscribed")],
		})
	}
	// Changes, in any order of the aggregates.
	versions := map[lab.Aggregate]int64{}
	for n := range rapid.IntRange(2, 25).Draw(t, "events") {
		a := order(rapid.IntRange(0, 4).Draw(t, "aggregate"))
		versions[a]++
		c := lab.Committed{
			EventID: fmt.Sprintf("e%d", n), OperationID: fmt.Sprintf("o%d", n), Topic: rapid.SampledFrom(topics).Draw(t, "topic"), EventType: "changed",
			Aggregate: a, Version: versions[a], PayloadHash: sha256.Sum256([]byte{byte(n)}), Amount: int64(n + 1),
		}
		h.Committed, h.Outbox = append(h.Committed, c), append(h.Outbox, c.EventID)
		h.Operations = append(h.Operations, lab.Operation{
			ID: c.OperationID, Aggregate: a, Version: c.Version, EventIDs: []string{c.EventID},
			Outcome: rapid.SampledFrom([]lab.Outcome{lab.OK, lab.OK, lab.Unknown}).Draw(t, "outcome"),
		})
	}
	for n := range rapid.IntRange(0, 3).Draw(t, "rolled back") {
		h.Operations = append(h.Operations, lab.Operation{
			ID: fmt.Sprintf("r%d", n), EventIDs: []string{fmt.Sprintf("never-%d", n)},
			Outcome: rapid.SampledFrom([]lab.Outcome{lab.Failed, lab.Unknown}).Draw(t, "outcome"),
		})
	}
	drawWire(t, &h)
	drawEffects(t, &h)
	claim := int64(0)
	for range rapid.IntRange(0, 6).Draw(t, "settlements") {
		s := lab.Settlement{Shard: 3, Claim: claim == 0 || rapid.Bool().Draw(t, "claim")}
		if s.Claim {
			claim++
		}
		s.ClaimVersion, s.Token = claim, fmt.Sprint("token-", claim)
		h.Settlements = append(h.Settlements, s)
	}
	return h
}

// drawWire sends the events in order, with duplicates after faults. Some are quarantined, and some of those sent late.
func drawWire(t *rapid.T, h *lab.History) {
	now := begin
	var sent, late []lab.Committed
	send := func(c lab.Committed) {
		now = now.Add(time.Duration(rapid.IntRange(0, 20).Draw(t, "ms")) * time.Millisecond)
		partition := int32(len(c.Aggregate.ID) + int(c.Aggregate.ID[0])%2)
		r := record(*h, c, partition)
		r.Time = now
		h.Records = append(h.Records, r)
	}
	for _, c := range h.Committed {
		switch rapid.IntRange(0, 12).Draw(t, "fate") {
		case 0:
			h.Quarantined = append(h.Quarantined, lab.Quarantined{EventID: c.EventID})
			continue
		case 1:
			h.Quarantined = append(h.Quarantined, lab.Quarantined{EventID: c.EventID})
			late = append(late, c)
			continue
		}
		send(c)
		sent = append(sent, c)
		if rapid.IntRange(0, 3).Draw(t, "fault") == 0 {
			now = now.Add(2 * time.Millisecond)
			h.Faults = append(h.Faults, lab.Fault{From: now})
			for _, again := range sent[rapid.IntRange(0, len(sent)-1).Draw(t, "from"):] {
				send(again)
			}
		}
	}
	for _, c := range late {
		send(c)
		sent = append(sent, c)
	}
	for _, c := range sent {
		h.Receipts = append(h.Receipts, lab.Receipt{EventID: c.EventID})
	}
	slices.SortStableFunc(h.Records, func(a, b lab.Record) int { return int(a.Partition - b.Partition) })
	// Offsets count by topic and partition.
	next := map[string]int64{}
	for i, r := range h.Records {
		p := fmt.Sprint(r.Topic, r.Partition)
		h.Records[i].Offset = next[p]
		next[p]++
	}
	for _, c := range h.Consumers {
		for _, r := range h.Records {
			if slices.Contains(c.Topics, r.Topic) && r.Offset == 0 {
				end := next[fmt.Sprint(r.Topic, r.Partition)]
				h.Offsets = append(h.Offsets, lab.GroupOffset{Consumer: c.Name, Topic: r.Topic, Partition: r.Partition, Committed: end, End: end})
			}
		}
	}
}

// drawEffects handles the sent events. Some become dead letters, and some dead letters are replayed.
func drawEffects(t *rapid.T, h *lab.History) {
	for _, consumer := range h.Consumers {
		handled, balances := map[string]bool{}, map[lab.Aggregate]int64{}
		var replayed []lab.Record
		apply := func(r lab.Record) {
			h.Effects = append(h.Effects, lab.Effect{Consumer: consumer.Name, EventID: r.EventID, Aggregate: r.Aggregate, Version: r.Version})
			balances[r.Aggregate] += amount(*h, r.EventID)
		}
		for _, r := range h.Records {
			if !slices.Contains(consumer.Topics, r.Topic) || handled[r.EventID] {
				continue
			}
			handled[r.EventID] = true
			switch rapid.IntRange(0, 10).Draw(t, "handled") {
			case 0:
				h.DeadLetters = append(h.DeadLetters, lab.DeadLetter{Consumer: consumer.Name, EventID: r.EventID})
			case 1:
				h.DeadLetters = append(h.DeadLetters, lab.DeadLetter{Consumer: consumer.Name, EventID: r.EventID, Replayed: true})
				replayed = append(replayed, r)
			default:
				apply(r)
			}
		}
		for _, r := range replayed {
			apply(r)
		}
		for aggregate, sum := range balances {
			h.Balances = append(h.Balances, lab.Balance{Consumer: consumer.Name, Aggregate: aggregate, Amount: sum})
		}
	}
}

func amount(h lab.History, eventID string) int64 {
	return h.Committed[slices.IndexFunc(h.Committed, func(c lab.Committed) bool { return c.EventID == eventID })].Amount
}

func TestNoFalseAlarm(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := drawHistory(t)
		require.Empty(t, lab.Judge(h))
	})
}

// damages each break a healthy history, and report whether they found something to change.
var damages = map[string]func(*rapid.T, *lab.History) bool{
	"outbox row gone": func(t *rapid.T, h *lab.History) bool {
		h.Outbox = slices.Delete(h.Outbox, 0, 1)
		return true
	},
	"outbox row too many": func(t *rapid.T, h *lab.History) bool {
		h.Outbox = append(h.Outbox, rapid.SampledFrom([]string{"never-0", h.Outbox[0]}).Draw(t, "row"))
		return true
	},
	"event off the wire": func(t *rapid.T, h *lab.History) bool {
		return pick(t, h.Records, func(r lab.Record) bool { return !quarantined(h, r.EventID) }, func(r lab.Record) {
			without(&h.Records, func(other lab.Record) bool { return other.EventID == r.EventID })
		})
	},
	"unknown event on the wire": func(t *rapid.T, h *lab.History) bool {
		return pick(t, h.Records, nil, func(r lab.Record) {
			r.EventID, r.Offset = "never", 1000
			h.Records = append(h.Records, r)
		})
	},
	"duplicates long after the last fault": func(t *rapid.T, h *lab.History) bool {
		return pick(t, h.Records, nil, func(r lab.Record) {
			for n := range 2 {
				r.Offset, r.Time = int64(1000+n), begin.Add(time.Hour+time.Duration(n)*time.Second)
				h.Records = append(h.Records, r)
			}
		})
	},
	"payload changed": func(t *rapid.T, h *lab.History) bool {
		if len(h.Records) == 0 {
			return false
		}
		h.Records[rapid.IntRange(0, len(h.Records)-1).Draw(t, "record")].PayloadHash = sha256.Sum256([]byte("changed"))
		return true
	},
	"record in another partition": func(t *rapid.T, h *lab.History) bool {
		return pick(t, h.Records, nil, func(r lab.Record) {
			r.Partition = 99
			h.Records = append(h.Records, r)
		})
	},
	"effect gone": func(t *rapid.T, h *lab.History) bool {
		return pick(t, h.Effects, nil, func(e lab.Effect) {
			without(&h.Effects, func(other lab.Effect) bool { return other == e })
		})
	},
	"effect twice": func(t *rapid.T, h *lab.History) bool {
		return pick(t, h.Effects, nil, func(e lab.Effect) { h.Effects = append(h.Effects, e) })
	},
	"first effect last": func(t *rapid.T, h *lab.History) bool {
		return pick(t, h.Effects, func(e lab.Effect) bool {
			return !quarantined(h, e.EventID) && !died(h, e) && slices.ContainsFunc(h.Effects, func(later lab.Effect) bool {
				return later.Consumer == e.Consumer && later.Aggregate == e.Aggregate && later.Version > e.Version &&
					topicOf(h, later) == topicOf(h, e) && !quarantined(h, later.EventID) && !died(h, later)
			})
		}, func(e lab.Effect) {
			without(&h.Effects, func(other lab.Effect) bool { return other == e })
			h.Effects = append(h.Effects, e)
		})
	},
	"balance off": func(t *rapid.T, h *lab.History) bool {
		if len(h.Balances) == 0 {
			return false
		}
		h.Balances[rapid.IntRange(0, len(h.Balances)-1).Draw(t, "balance")].Amount++
		return true
	},
	"dead letter hidden": func(t *rapid.T, h *lab.History) bool {
		return pick(t, h.DeadLetters, nil, func(d lab.DeadLetter) {
			if d.Replayed { // then it is in effect and dead
				h.DeadLetters = append(h.DeadLetters, lab.DeadLetter{Consumer: d.Consumer, EventID: d.EventID})
				return
			}
			without(&h.DeadLetters, func(other lab.DeadLetter) bool { return other == d })
		})
	},
	"stale write": func(t *rapid.T, h *lab.History) bool {
		if len(h.Settlements) == 0 {
			return false
		}
		last := h.Settlements[len(h.Settlements)-1]
		h.Settlements = append(h.Settlements, lab.Settlement{Shard: last.Shard, ClaimVersion: last.ClaimVersion - 1})
		return true
	},
	"lag": func(t *rapid.T, h *lab.History) bool {
		if len(h.Offsets) == 0 {
			return false
		}
		h.Offsets[0].End++
		return true
	},
	"business row gone": func(t *rapid.T, h *lab.History) bool {
		h.Committed = h.Committed[1:]
		return true
	},
}

func pick[T any](t *rapid.T, all []T, match func(T) bool, do func(T)) bool {
	var some []T
	for _, one := range all {
		if match == nil || match(one) {
			some = append(some, one)
		}
	}
	if len(some) == 0 {
		return false
	}
	do(some[rapid.IntRange(0, len(some)-1).Draw(t, "picked")])
	return true
}

func quarantined(h *lab.History, eventID string) bool {
	return slices.Contains(h.Quarantined, lab.Quarantined{EventID: eventID})
}

func died(h *lab.History, e lab.Effect) bool {
	return slices.ContainsFunc(h.DeadLetters, func(d lab.DeadLetter) bool { return d.Consumer == e.Consumer && d.EventID == e.EventID })
}

func topicOf(h *lab.History, e lab.Effect) string {
	return h.Committed[slices.IndexFunc(h.Committed, func(c lab.Committed) bool { return c.EventID == e.EventID })].Topic
}

func TestNoDamageGoesUnnoticed(t *testing.T) {
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			done := 0
			rapid.Check(t, func(t *rapid.T) {
				h := drawHistory(t)
				if damage(t, &h) {
					done++
					require.NotEmpty(t, lab.Judge(h))
				}
			})
			require.NotZero(t, done)
		})
	}
}
