package refill

import (
	"cmp"
	"hash/maphash"
	"maps"
	"slices"

	"github.com/millrace-go/millrace/internal/reconciliation/sending"
)

// placeBits leaves room after each position, for scheduled events.
const placeBits = 16

// firstRecord is the place of offset 0. Events that only the topic has come before those of the outbox, which loses its oldest first.
const firstRecord = -1 << 61

// Order gives events their places. A key's events take effect in the order of their positions, but a scheduled event follows those
// that were sent before it. Only scheduled events need memory.
//
// Call Add for every event, then Sort, then Pass for every event if there is any scheduled one, then Settle.
type Order struct {
	Sending sending.Order // of the topic; set it before Sort

	keys   map[string][]slot // in the order of sending
	places map[string]int64  // by id
}

// slot is a scheduled event.
type slot struct {
	id      string
	receipt sending.Receipt
	after   int64 // the highest position that it follows
}

// SortAsOneKey sorts values by the places that their events would have if they shared a key.
func SortAsOneKey[T any](values []T, sent sending.Order, eventOf func(T) Event) {
	order, key := Order{Sending: sent}, ""
	keyed := func(value T) Event {
		e := eventOf(value)
		e.Key = &key
		return e
	}
	for _, value := range values {
		order.Add(keyed(value))
	}
	if order.Sort() {
		for _, value := range values {
			order.Pass([]Event{keyed(value)})
		}
		order.Settle()
	}
	slices.SortFunc(values, func(a, b T) int { return cmp.Compare(order.Place(eventOf(a)), order.Place(eventOf(b))) })
}

// Add notes an event if it is scheduled.
func (o *Order) Add(e Event) {
	if !e.Scheduled || e.Key == nil {
		return
	}
	if o.keys == nil {
		o.keys = map[string][]slot{}
	}
	o.keys[*e.Key] = append(o.keys[*e.Key], slot{e.ID, e.Receipt(), e.Position})
}

// Sort reports whether there is a scheduled event.
func (o *Order) Sort() bool {
	for _, slots := range o.keys {
		slices.SortFunc(slots, o.compare)
	}
	return len(o.keys) > 0
}

func (o *Order) compare(a, b slot) int { return o.Sending.Compare(a.receipt, b.receipt) }

// Pass moves the scheduled events of a key behind the ordinary events that were sent before them.
func (o *Order) Pass(events []Event) {
	for _, e := range events {
		if e.Scheduled || e.Key == nil {
			continue
		}
		slots := o.keys[*e.Key]
		if next, _ := slices.BinarySearchFunc(slots, slot{receipt: e.Receipt()}, o.compare); next < len(slots) {
			slots[next].after = max(slots[next].after, e.Position) // Settle passes it on to the later ones
		}
	}
}

// Settle computes the places.
func (o *Order) Settle() {
	o.places = map[string]int64{}
	for _, slots := range o.keys {
		place := int64(0)
		for _, s := range slots {
			place = max(place, s.after<<placeBits) + 1
			o.places[s.id] = place
		}
	}
	o.keys = nil
}

// Place returns an event's place. A scheduled event needs its ID.
func (o *Order) Place(e Event) int64 {
	if e.Record != nil {
		at := e.Record.Delivery
		if at.Key == nil { // such events lie in several partitions, and can wait under one key
			return firstRecord + at.Offset<<placeBits + int64(at.Partition)
		}
		return firstRecord + at.Offset
	}
	if place, ok := o.places[e.ID]; ok {
		return place
	}
	return e.Position << placeBits
}

// maxCounted is how many keys Distinct counts exactly.
const maxCounted = 100_000

var seed = maphash.MakeSeed()

// Distinct counts keys in bounded memory. Above maxCounted it keeps a sample of their hashes, and is off by up to about one percent.
type Distinct struct {
	hashes map[uint64]struct{}
	shift  int // the sample has the hashes that end in this many zero bits
}

// Add counts a key.
func (d *Distinct) Add(key string) {
	if d.hashes == nil {
		d.hashes = map[uint64]struct{}{}
	}
	if hash := maphash.String(seed, key); d.sampled(hash) {
		d.hashes[hash] = struct{}{}
	}
	if len(d.hashes) > maxCounted {
		d.shift++
		maps.DeleteFunc(d.hashes, func(hash uint64, _ struct{}) bool { return !d.sampled(hash) })
	}
}

func (d *Distinct) sampled(hash uint64) bool { return hash&(1<<d.shift-1) == 0 }

// Count returns the number of keys.
func (d *Distinct) Count() int64 { return int64(len(d.hashes)) << d.shift }
