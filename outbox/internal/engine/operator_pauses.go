package engine

import (
	"slices"
	"time"
)

// Pauses has the topics and aggregates that operators have paused.
type Pauses struct {
	Topics     map[string]bool
	Aggregates map[Aggregate]bool
}

// Control is the state that operators can change.
type Control struct {
	Version int64
	Pauses
	Keys       []KeyRow         // of all shards of this relay
	Partitions map[string]int32 // confirmed numbers, by topic
	Discards   []Discard
}

// Obey applies the changes of operators. Parked events that wait in memory are read again. Events in flight continue.
func (e *Engine) Obey(c Control, now time.Time) {
	e.Version, e.paused, e.partitions = c.Version, c.Pauses, c.Partitions
	e.look(now)
	e.request(c.Discards)
	e.reread()
	known, underWay := map[OrderKey]bool{}, map[OrderKey]bool{}
	for _, i := range e.loaded {
		underWay[i.orderKey()] = true
	}
	for _, row := range c.Keys {
		if e.keys[row.OrderKey] == nil && underWay[row.OrderKey] && !row.Head {
			continue // its last followers are in memory, so later events queue behind them and need no row
		}
		if s := e.Shards[row.Shard]; s != nil && !s.leaving {
			known[row.OrderKey] = true
			k := e.block(s, row.OrderKey, 0)
			k.head, k.aggregate = row.Head || k.newHead, row.Aggregate
		}
	}
	for key, k := range e.keys {
		if !known[key] {
			k.head = k.newHead
		}
		k.paused, k.elsewhere, k.after = e.paused.Aggregates[k.aggregate], false, 0
		e.unblock(key, k)
	}
	for _, q := range e.held {
		if q.hold.reason != holdPaused && q.hold.due.After(now) {
			q.hold.due = now // the operator may have removed the cause
		}
	}
	e.pauseTopics(now)
}

// reread removes the waiting parked events from memory, because their rows may have changed. It parks the later events of their
// keys, and the events of paused aggregates.
func (e *Engine) reread() {
	var behind []*Item
	for _, q := range e.order {
		q.filter(func(i *Item) bool {
			switch {
			case i.Parked != nil:
				e.putBack(i)
				return true
			case i.keyed() && e.blocking(i) != nil:
				behind = append(behind, i)
				return true
			}
			return false
		})
	}
	slices.SortFunc(behind, bySeq)
	for _, i := range behind {
		e.place(i)
	}
}

// putBack removes an event from memory so that it is read again. A parked row or a lane must lead back to the event.
func (e *Engine) putBack(i *Item) {
	switch {
	case i.Parked == nil:
		e.ensureLane(i.Shard, e.queue(i.Topic))
	case i.Parked.State == StateBlocked:
		k := e.block(i.Shard, i.orderKey(), i.seq)
		k.after, k.again = 0, true
	default:
		e.look(time.Unix(0, 1))
	}
	e.forget(i)
}
