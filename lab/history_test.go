package lab_test

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/lab"
)

const (
	topic  = "orders"
	stock  = "stock"
	ledger = "ledger"
)

// begin is when the first record of a healthy history was written. The others follow a second apart.
var begin = time.Date(2026, 5, 4, 8, 0, 0, 0, time.UTC)

func order(n int) lab.Aggregate { return lab.Aggregate{Type: "order", ID: fmt.Sprint(n)} }

func id(n, version int) string { return fmt.Sprintf("order-%d-v%d", n, version) }

// healthy returns a history without violations. Two consumers handle two orders of three versions each. The history
// includes a takeover followed by a duplicate record, an operation with a lost answer, and a rollback.
func healthy() lab.History {
	h := lab.History{
		Consumers: []lab.Consumer{{Name: stock, Topics: []string{topic}}, {Name: ledger, Topics: []string{topic}}},
		Settlements: []lab.Settlement{
			{Shard: 1, Token: "a", ClaimVersion: 1, Claim: true},
			{Shard: 1, Token: "a", ClaimVersion: 1, What: "receipts"},
			{Shard: 1, Token: "b", ClaimVersion: 2, Claim: true},
			{Shard: 1, Token: "b", ClaimVersion: 2, What: "receipts"},
		},
		Operations: []lab.Operation{{ID: "refused", Aggregate: order(0), Version: 4, EventIDs: []string{"never"}, Outcome: lab.Failed}},
	}
	for version := 1; version <= 3; version++ {
		for n := range 2 {
			e := id(n, version)
			c := lab.Committed{
				EventID: e, OperationID: "do-" + e, Topic: topic, EventType: "order.changed", Aggregate: order(n), Version: int64(version),
				PayloadHash: sha256.Sum256([]byte(e)), Amount: int64(version),
			}
			h.Committed = append(h.Committed, c)
			h.Operations = append(h.Operations, lab.Operation{
				ID: c.OperationID, Aggregate: c.Aggregate, Version: c.Version, EventIDs: []string{e}, Outcome: lab.OK,
			})
			h.Outbox = append(h.Outbox, e)
			h.Records = append(h.Records, record(h, c, int32(n)))
			h.Receipts = append(h.Receipts, lab.Receipt{EventID: e})
			for _, consumer := range h.Consumers {
				h.Effects = append(h.Effects, lab.Effect{Consumer: consumer.Name, EventID: e, Aggregate: c.Aggregate, Version: c.Version})
			}
		}
	}
	h.Operations[1].Outcome = lab.Unknown
	again := record(h, h.Committed[0], 0)
	h.Faults = []lab.Fault{{From: again.Time.Add(-time.Second / 2), What: "takeover of shard 1"}}
	h.Records = append(h.Records, again)
	slices.SortStableFunc(h.Records, func(a, b lab.Record) int { return int(a.Partition - b.Partition) })
	for _, consumer := range h.Consumers {
		for n := range 2 {
			h.Balances = append(h.Balances, lab.Balance{Consumer: consumer.Name, Aggregate: order(n), Amount: 6})
			h.Offsets = append(h.Offsets, lab.GroupOffset{Consumer: consumer.Name, Topic: topic, Partition: int32(n), Committed: 5, End: 5})
		}
	}
	return h
}

// record returns the event as the next record of the partition.
func record(h lab.History, c lab.Committed, partition int32) lab.Record {
	offset := int64(0)
	for _, r := range h.Records {
		if r.Partition == partition {
			offset = r.Offset + 1
		}
	}
	return lab.Record{
		Topic: c.Topic, Partition: partition, Offset: offset, EventID: c.EventID, Aggregate: c.Aggregate, Version: c.Version,
		EventType: c.EventType, Key: c.Aggregate.String(), PayloadHash: c.PayloadHash, Time: begin.Add(time.Duration(len(h.Records)) * time.Second),
	}
}

func kinds(violations []lab.Violation) []lab.Kind {
	all := []lab.Kind{}
	for _, v := range violations {
		all = append(all, v.Kind)
	}
	return all
}

// without removes what matches.
func without[T any](all *[]T, match func(T) bool) { *all = slices.DeleteFunc(*all, match) }

func addBalance(h *lab.History, consumer string, n int, amount int64) {
	for i, b := range h.Balances {
		if b.Consumer == consumer && b.Aggregate == order(n) {
			h.Balances[i].Amount += amount
		}
	}
}
