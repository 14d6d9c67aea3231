package lab_test

import (
	"crypto/sha256"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/lab"
)

func TestAHealthyHistoryHasNoViolation(t *testing.T) {
	require.Empty(t, lab.Judge(healthy()))
	require.Equal(t, recording.Counts{
		Committed: 6, Published: 6, Records: 7, WireDuplicates: 1, Effects: 12, Absorbed: 2, Faults: 1,
	}, recording.Count(healthy()))
	require.Empty(t, lab.Judge(lab.History{}), "nothing happened")
}

// forgeries each add one fault to the healthy history. The judge must report that kind of fault and no other.
var forgeries = []struct {
	name  string
	kind  lab.Kind
	forge func(*lab.History)
}{
	{"no row in the outbox", lab.Atomicity, func(h *lab.History) { h.Outbox = h.Outbox[1:] }},
	{"two rows in the outbox", lab.Atomicity, func(h *lab.History) { h.Outbox = append(h.Outbox, id(0, 1)) }},
	{"the row of a rolled-back change", lab.Atomicity, func(h *lab.History) { h.Outbox = append(h.Outbox, "never") }},
	{"an acknowledged change is gone", lab.Atomicity, func(h *lab.History) {
		h.Operations = append(h.Operations, lab.Operation{ID: "lost", EventIDs: []string{"lost"}, Outcome: lab.OK})
	}},
	{"a rolled-back change is there", lab.Atomicity, func(h *lab.History) { h.Operations[2].Outcome = lab.Failed }},
	{"half of an unknown change is there", lab.Atomicity, func(h *lab.History) {
		h.Operations[1].EventIDs = append(h.Operations[1].EventIDs, "the other half")
	}},
	{"two changes with one event", lab.Atomicity, func(h *lab.History) { h.Committed = append(h.Committed, h.Committed[5]) }},

	{"a record of a rolled-back change", lab.Phantom, func(h *lab.History) {
		h.Records = append(h.Records, record(*h, lab.Committed{EventID: "never", Topic: topic, Aggregate: order(1), Version: 4}, 1))
	}},
	{"a record in another topic", lab.Phantom, func(h *lab.History) {
		c := h.Committed[0]
		c.Topic = "elsewhere"
		h.Records = append(h.Records, record(*h, c, 0))
	}},
	{"an effect of a rolled-back change", lab.Phantom, func(h *lab.History) {
		h.Effects = append(h.Effects, lab.Effect{Consumer: stock, EventID: "never", Aggregate: order(1), Version: 4})
	}},
	{"an effect in a consumer of other topics", lab.Phantom, func(h *lab.History) {
		h.Effects = append(h.Effects, lab.Effect{Consumer: "stranger", EventID: id(0, 1), Aggregate: order(0), Version: 1})
	}},
	{"a dead letter of a rolled-back change", lab.Phantom, func(h *lab.History) {
		h.DeadLetters = append(h.DeadLetters, lab.DeadLetter{Consumer: stock, EventID: "never"})
	}},

	{"a duplicate with another payload", lab.Fork, func(h *lab.History) { h.Records[3].PayloadHash = sha256.Sum256([]byte("other")) }},
	{"a payload that was never committed", lab.Fork, func(h *lab.History) {
		h.Records[len(h.Records)-1].PayloadHash = sha256.Sum256([]byte("other"))
	}},
	{"two events with one version", lab.Fork, func(h *lab.History) {
		twin := h.Committed[5]
		twin.EventID, twin.OperationID, twin.Amount = "twin", "", 0
		h.Committed, h.Outbox = append(h.Committed, twin), append(h.Outbox, "twin")
		h.Records = append(h.Records, record(*h, twin, 1))
		for _, c := range h.Consumers {
			h.Effects = append(h.Effects, lab.Effect{Consumer: c.Name, EventID: "twin", Aggregate: order(1), Version: 3})
		}
	}},

	{"no record", lab.LostAtRelay, func(h *lab.History) {
		without(&h.Records, func(r lab.Record) bool { return r.EventID == id(1, 3) })
		without(&h.Receipts, func(r lab.Receipt) bool { return r.EventID == id(1, 3) })
	}},
	{"no record, and a receipt", lab.ReceiptWithoutRecord, func(h *lab.History) {
		without(&h.Records, func(r lab.Record) bool { return r.EventID == id(1, 3) })
	}},
	{"no record, and a receipt, while work goes on", lab.ReceiptWithoutRecord, func(h *lab.History) {
		h.Running = true
		without(&h.Records, func(r lab.Record) bool { return r.EventID == id(1, 3) })
	}},

	{"no effect", lab.LostAtConsumer, func(h *lab.History) {
		h.Offsets = nil
		without(&h.Effects, func(e lab.Effect) bool { return e.Consumer == stock && e.EventID == id(1, 3) })
		addBalance(h, stock, 1, -3)
	}},
	{"a replayed dead letter without effect", lab.LostAtConsumer, func(h *lab.History) {
		h.Offsets = nil
		h.DeadLetters = []lab.DeadLetter{{Consumer: stock, EventID: id(1, 3), Replayed: true}}
		without(&h.Effects, func(e lab.Effect) bool { return e.Consumer == stock && e.EventID == id(1, 3) })
		addBalance(h, stock, 1, -3)
	}},
	{"the offset is past an event without effect", lab.OffsetPastEvent, func(h *lab.History) {
		without(&h.Effects, func(e lab.Effect) bool { return e.Consumer == stock && e.EventID == id(1, 3) })
		addBalance(h, stock, 1, -3)
	}},
	{"the offset is past an event without effect, while work goes on", lab.OffsetPastEvent, func(h *lab.History) {
		h.Running = true
		without(&h.Effects, func(e lab.Effect) bool { return e.Consumer == stock && e.EventID == id(1, 3) })
		addBalance(h, stock, 1, -3)
	}},

	{"an effect twice", lab.DuplicatedEffect, func(h *lab.History) { h.Effects = append(h.Effects, h.Effects[0]) }},
	{"dead and in effect", lab.DuplicatedEffect, func(h *lab.History) {
		h.DeadLetters = []lab.DeadLetter{{Consumer: stock, EventID: id(0, 3)}}
	}},
	{"replayed into effect and dead again", lab.DuplicatedEffect, func(h *lab.History) {
		h.DeadLetters = []lab.DeadLetter{{Consumer: stock, EventID: id(0, 3), Replayed: true}, {Consumer: stock, EventID: id(0, 3)}}
	}},

	{"a balance of a hidden repetition", lab.WrongBalance, func(h *lab.History) { addBalance(h, ledger, 0, 2) }},
	{"a balance is missing", lab.WrongBalance, func(h *lab.History) { h.Balances = h.Balances[1:] }},
	{"a balance of nobody", lab.WrongBalance, func(h *lab.History) {
		h.Balances = append(h.Balances, lab.Balance{Consumer: stock, Aggregate: order(9), Amount: 1})
	}},

	{"records change places", lab.ReorderedOnWire, func(h *lab.History) { h.Records[0], h.Records[1] = h.Records[1], h.Records[0] }},
	{"an order in two partitions", lab.ReorderedOnWire, func(h *lab.History) {
		last := &h.Records[len(h.Records)-1]
		last.Partition, last.Offset = 7, 0
	}},
	{"a scheduled event before its time", lab.ReorderedOnWire, func(h *lab.History) {
		h.Committed[5].DeliverAt = begin.Add(time.Hour)
	}},
	{"scheduled events change places", lab.ReorderedOnWire, func(h *lab.History) {
		h.Committed[2].DeliverAt, h.Committed[4].DeliverAt = begin.Add(time.Second), begin.Add(time.Millisecond)
	}},

	{"effects change places", lab.ReorderedInEffect, func(h *lab.History) { swapEffects(h, id(0, 1), id(0, 2)) }},
	{"a version in effect before the one before it has a disposition", lab.ReorderedInEffect, func(h *lab.History) {
		h.Running, h.Offsets = true, nil
		without(&h.Effects, func(e lab.Effect) bool { return e.Consumer == stock && e.EventID == id(1, 2) })
		addBalance(h, stock, 1, -2)
	}},

	{"a write of the owner before", lab.Unfenced, func(h *lab.History) {
		h.Settlements = append(h.Settlements, lab.Settlement{Shard: 1, Token: "a", ClaimVersion: 1, What: "receipts"})
	}},
	{"a write under a foreign token", lab.Unfenced, func(h *lab.History) {
		h.Settlements = append(h.Settlements, lab.Settlement{Shard: 1, Token: "a", ClaimVersion: 2, What: "quarantine"})
	}},
	{"a claim that skips a version", lab.Unfenced, func(h *lab.History) {
		h.Settlements = append(h.Settlements, lab.Settlement{Shard: 1, Token: "c", ClaimVersion: 4, Claim: true})
	}},
	{"a claim under the same version", lab.Unfenced, func(h *lab.History) {
		h.Settlements = append(h.Settlements, lab.Settlement{Shard: 1, Token: "c", ClaimVersion: 2, Claim: true})
	}},

	{"an expired claim", lab.Stuck, func(h *lab.History) {
		h.Unfinished = []lab.Unfinished{{Subject: "shard 1", Detail: "claim expired"}}
	}},
	{"a consumer that lags", lab.Stuck, func(h *lab.History) { h.Offsets[0].End++ }},
	{"a consumer that never committed", lab.Stuck, func(h *lab.History) { h.Offsets[0].Committed = -1 }},

	{"a duplicate out of nowhere", lab.UnexplainedDuplicate, func(h *lab.History) { h.Faults = nil }},
	{"a duplicate before the fault", lab.UnexplainedDuplicate, func(h *lab.History) {
		h.Faults[0].From = h.Faults[0].From.Add(time.Second)
	}},
	{"a duplicate long after the fault", lab.UnexplainedDuplicate, func(h *lab.History) {
		h.Faults[0].From, h.Aftermath = begin.Add(-time.Minute), 59*time.Second
	}},
}

func swapEffects(h *lab.History, a, b string) {
	at := func(event string) int {
		return slices.IndexFunc(h.Effects, func(e lab.Effect) bool { return e.Consumer == stock && e.EventID == event })
	}
	i, j := at(a), at(b)
	h.Effects[i], h.Effects[j] = h.Effects[j], h.Effects[i]
}

func TestEachForgeryIsFoundAsWhatItIs(t *testing.T) {
	found := map[lab.Kind]bool{}
	for _, f := range forgeries {
		t.Run(f.name, func(t *testing.T) {
			h := healthy()
			f.forge(&h)
			require.Equal(t, []lab.Kind{f.kind}, kinds(lab.Judge(h)), "%v", lab.Judge(h))
			found[f.kind] = true
		})
	}
	for _, kind := range recording.Kinds() {
		require.True(t, found[kind], "no forgery of %q", kind)
	}
}

// These histories look wrong but are correct.
func TestWhatIsAllowedIsNoViolation(t *testing.T) {
	for name, change := range map[string]func(*lab.History){
		"a quarantined event without record": func(h *lab.History) {
			h.Quarantined = []lab.Quarantined{{EventID: id(1, 3)}}
			without(&h.Records, func(r lab.Record) bool { return r.EventID == id(1, 3) })
			without(&h.Receipts, func(r lab.Receipt) bool { return r.EventID == id(1, 3) })
			without(&h.Effects, func(e lab.Effect) bool { return e.EventID == id(1, 3) })
			addBalance(h, stock, 1, -3)
			addBalance(h, ledger, 1, -3)
		},
		"a replayed dead letter that comes late": func(h *lab.History) {
			h.DeadLetters = []lab.DeadLetter{{Consumer: stock, EventID: id(0, 1), Replayed: true}}
			swapEffects(h, id(0, 1), id(0, 3))
			swapEffects(h, id(0, 2), id(0, 3))
		},
		"a dead letter that passed": func(h *lab.History) {
			h.DeadLetters = []lab.DeadLetter{{Consumer: stock, EventID: id(0, 1)}}
			without(&h.Effects, func(e lab.Effect) bool { return e.Consumer == stock && e.EventID == id(0, 1) })
			addBalance(h, stock, 0, -1)
		},
		"a scheduled event after later versions": func(h *lab.History) {
			h.Committed[0].DeliverAt = begin
			h.Records = h.Records[1:]
		},
		"a duplicate in the aftermath of a fault": func(h *lab.History) {
			h.Faults[0] = lab.Fault{From: begin.Add(-time.Minute), Until: begin.Add(-time.Second)}
			h.Aftermath = 2 * time.Second
		},
		"a retry of an operation whose answer was lost": func(h *lab.History) {
			retry := h.Operations[1]
			retry.Outcome = lab.OK
			h.Operations = append(h.Operations, retry)
		},
		"a retry that was refused because the first attempt had been committed": func(h *lab.History) {
			retry := h.Operations[1]
			retry.Outcome = lab.Failed
			h.Operations = append(h.Operations, retry)
		},
		"an unknown operation that did not happen": func(h *lab.History) {
			h.Operations = append(h.Operations, lab.Operation{ID: "lost", EventIDs: []string{"lost"}, Outcome: lab.Unknown})
		},
		"a consumer without order": func(h *lab.History) {
			h.Consumers[0].Unordered = true
			swapEffects(h, id(0, 1), id(0, 3))
		},
		"work that goes on": func(h *lab.History) {
			h.Running = true
			h.Outbox, h.Records, h.Receipts = h.Outbox[:3], h.Records[:3], nil
			h.Effects, h.Balances, h.Offsets = nil, nil, h.Offsets[:1]
			h.Offsets[0].Committed = 0
		},
		"a delivery that is parked while work goes on": func(h *lab.History) {
			h.Running = true
			h.Unfinished = []lab.Unfinished{{Subject: id(1, 3), Consumer: stock, EventID: id(1, 3)}}
			without(&h.Effects, func(e lab.Effect) bool { return e.Consumer == stock && e.EventID == id(1, 3) })
			addBalance(h, stock, 1, -3)
		},
		"what nobody looked at": func(h *lab.History) {
			h.OutboxUnread, h.RecordsUnread, h.BalancesUnread = true, true, true
			h.Outbox, h.Records, h.Balances = nil, nil, nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := healthy()
			change(&h)
			require.Empty(t, lab.Judge(h))
		})
	}
}
