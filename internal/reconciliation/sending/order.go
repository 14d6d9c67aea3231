// Package sending decides which of two events of a topic was sent first.
//
// The time of a receipt does not show that. One statement writes the receipts of several buckets in any order, a later batch can be
// acknowledged first, and Debezium's receipts follow a search in the topic. Kafka's offsets are exact, but only within one partition,
// and a recreated topic begins them again. A receipt does not say in which topic of that name its offset lies.
package sending

import (
	"cmp"
	"slices"
	"time"
)

// atOnce is the time within which receipts without comparable offsets may be reversed. A relay gathers receipts for a quarter of it.
const atOnce = time.Second

// Receipt is an event's first receipt, with what the outbox says about the event's turn. The duplicate of a repair does not count.
type Receipt struct {
	Partition *int32 `json:"partition"` // nil if the broker tells no offsets
	Offset    *int64 `json:"offset"`
	SentAt    int64  `json:"sent_at"` // when the receipt was written, in microseconds

	Position  int64 `json:"position"`
	Scheduled bool  `json:"scheduled"`
	DueAt     int64 `json:"due_at"` // when the event was written, or its deliver_at, in microseconds; 0 = unknown
}

// earliest returns the time from which the event is known to have waited for its turn. An operator can send an event before it is due.
func (r Receipt) earliest() int64 {
	return min(cmp.Or(r.DueAt, r.SentAt), r.SentAt)
}

// Order is the order of sending in one topic. The zero value knows of no recreation.
type Order struct {
	recreated []int64 // times near which the topic was recreated, in microseconds
}

// Compare returns a negative number if a was sent before b, and a positive one if it was sent after b.
func (o Order) Compare(a, b Receipt) int {
	switch {
	case o.offsetsPutFirst(a, b):
		return -1
	case o.offsetsPutFirst(b, a):
		return 1
	case !sentTogether(a, b):
		return cmp.Or(cmp.Compare(a.SentAt, b.SentAt), cmp.Compare(a.Position, b.Position))
	case a.Scheduled:
		return cmp.Or(cmp.Compare(a.earliest(), b.earliest()), cmp.Compare(a.Position, b.Position))
	}
	return cmp.Compare(a.Position, b.Position)
}

// offsetsPutFirst reports whether a has a lower offset than b, in the same partition of the same topic.
func (o Order) offsetsPutFirst(a, b Receipt) bool {
	if a.Partition == nil || a.Offset == nil || b.Partition == nil || b.Offset == nil {
		return false
	}
	if *a.Partition != *b.Partition || *a.Offset >= *b.Offset {
		return false
	}
	return a.SentAt <= b.SentAt || !o.recreatedBetween(b, a)
}

// recreatedBetween reports whether a recreated topic explains why the later of two receipts has the lower offset. If not, the receipts
// are reversed.
func (o Order) recreatedBetween(earlier, later Receipt) bool {
	if slices.ContainsFunc(o.recreated, func(at int64) bool { return earlier.SentAt <= at && at < later.SentAt }) {
		return true
	}
	// Nobody may have noticed the recreation. So ask whether the event with the later receipt can have been sent first.
	if !earlier.Scheduled && !later.Scheduled {
		return later.Position > earlier.Position
	}
	return later.earliest() > earlier.SentAt && !sentTogether(earlier, later)
}

// sentTogether reports whether two events left the same queue at about the same time. The relay sends scheduled events in the order
// of their due times, and the others in the order of their positions.
func sentTogether(a, b Receipt) bool {
	return a.Scheduled == b.Scheduled && max(a.SentAt, b.SentAt)-min(a.SentAt, b.SentAt) < atOnce.Microseconds()
}
