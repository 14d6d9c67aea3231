package engine

import (
	"slices"
	"time"
)

// storeLanes is the largest number of lanes in one write.
const storeLanes = 5000

// TokenFrontier is a shard's token and settled frontier. It is a copy, so another goroutine can write it while the engine
// continues.
type TokenFrontier struct {
	Token
	Frontier
	Well bool // the owner has made progress or has nothing to send, which resets the count of takeovers
}

// StorePlan is the progress to write down. Write the lanes first, because a shard's frontier relies on them.
type StorePlan struct {
	Save, Drop []LaneRow
	Frontiers  []TokenFrontier

	saving, dropping []*lane
	moved            []*Shard
	at               time.Time
}

// StoreNow reports once that a count of takeovers is to be reset. That cannot wait, because the next kill would add to the count.
func (e *Engine) StoreNow() bool {
	now := e.storeNow
	e.storeNow = false
	return now
}

// BeginStore returns the progress to write down, and false if there is none.
func (e *Engine) BeginStore(now time.Time) (StorePlan, bool) {
	p := StorePlan{moved: e.planStore(now), at: now}
	p.saving, p.dropping = e.planLanes(now)
	p.Frontiers = tokenFrontiers(p.moved)
	for _, l := range p.saving {
		p.Save = append(p.Save, e.row(l))
		l.saved = true // a change during the write makes it false again
	}
	for _, l := range p.dropping {
		p.Drop = append(p.Drop, e.row(l))
	}
	return p, len(p.Frontiers)+len(p.Save)+len(p.Drop) > 0
}

// EndStore records which parts of the plan were written.
func (e *Engine) EndStore(p StorePlan, lanes, frontiers bool) {
	if !lanes {
		for _, l := range p.saving {
			l.outdate()
		}
		return
	}
	for n, l := range p.saving {
		l.stored, l.storedAt, l.exists = p.Save[n].Frontier, p.at, true
	}
	e.dropped(p.dropping)
	if frontiers {
		for n, s := range p.moved {
			s.Main.stored, s.Main.storedAt = p.Frontiers[n].Frontier, p.at
			if p.Frontiers[n].Well {
				s.counted, s.cleared = false, false
			}
		}
	}
}

// GiveBack forgets the leaving shards that have nothing in flight, and returns the frontiers to release them with.
func (e *Engine) GiveBack() []TokenFrontier {
	left := e.left()
	of := tokenFrontiers(left)
	for _, s := range left {
		e.Lose(s)
	}
	return of
}

// planStore returns the shards whose frontier is worth storing. The shard was cleared, its position moved, or its snapshot changed
// and the last write is a minute old.
func (e *Engine) planStore(now time.Time) []*Shard {
	return e.sorted(func(s *Shard) bool {
		l, to := s.Main, s.storable()
		return s.cleared || to.Position != l.stored.Position || to != l.stored && now.Sub(l.storedAt) > time.Minute
	})
}

// planLanes returns the lanes to be written and those to be removed.
func (e *Engine) planLanes(now time.Time) (save, drop []*lane) {
	for _, s := range e.Owned() {
		for l := range s.changed {
			switch {
			case len(save)+len(drop) == storeLanes:
				return save, drop
			case l.done() && e.queue(l.Topic).hold == nil:
				l.exists = false
				drop = append(drop, l)
			case !l.saved || l.Settled.Position != l.stored.Position || l.Settled != l.stored && now.Sub(l.storedAt) > time.Minute:
				save = append(save, l)
			case l.exists && !l.merged && len(l.marks) == 0 && l.Settled == l.stored:
				delete(s.changed, l)
			}
		}
	}
	return save, drop
}

// row returns the lane as a row to be written.
func (e *Engine) row(l *lane) LaneRow {
	r := LaneRow{Token: l.Shard.Token, Topic: l.Topic, Frontier: l.Settled, Reason: HoldStalled}
	if h := e.queue(l.Topic).hold; h != nil {
		r.Held, r.Reason, r.Err, r.Failures = true, h.reason, h.err, h.failures
	}
	return r
}

// dropped forgets lanes that were removed, unless they were needed again meanwhile.
func (e *Engine) dropped(lanes []*lane) {
	for _, l := range lanes {
		if q := e.queue(l.Topic); l.done() && q.hold == nil {
			delete(l.Shard.lanes, l.Topic)
			delete(l.Shard.changed, l)
			q.lanes = slices.DeleteFunc(q.lanes, func(other *lane) bool { return other == l })
		} else {
			l.outdate()
		}
	}
}

func tokenFrontiers(shards []*Shard) []TokenFrontier {
	of := make([]TokenFrontier, len(shards))
	for n, s := range shards {
		of[n] = TokenFrontier{s.Token, s.storable(), s.cleared || s.guard == nil && s.storable().Position > s.Main.stored.Position}
	}
	return of
}

// LaneFrontier is a lane's settled frontier, with the topics that the lane covers.
type LaneFrontier struct {
	TokenFrontier
	Topic, Excluded string
}

// PlanSweep returns the frontiers to search below, and reserves memory. It returns none if memory is full, or if events from the
// last sweep are unsettled. A sweep would find those again if they were settled while it runs.
func (e *Engine) PlanSweep() (of []LaneFrontier, limit Room) {
	if limit = e.loadRoom(); limit.Rows == 0 || len(e.swept) > 0 {
		return nil, limit
	}
	if of = laneFrontiers(e.Owned()); len(of) > 0 {
		e.sweeping = limit
	}
	return of, limit
}

// TakeSwept queues the events that a sweep found in shards that the relay still works on, and returns those events.
func (e *Engine) TakeSwept(items []*Item) []*Item {
	e.sweeping = Room{}
	var found []*Item
	for _, i := range items {
		s := e.Shards[i.Event.Shard]
		if s == nil || s.leaving {
			continue
		}
		e.swept[i.Place()] = s
		e.admit(s, nil, i)
		e.place(i)
		found = append(found, i)
	}
	return found
}

// laneFrontiers returns the settled frontiers for a sweep. A lane that has caught up keeps its topic until its last event is
// settled, because the main lane's frontier is past those events.
//
// Each lane costs a search of its shard. So where a shard has many, their topics are swept only after they have caught up.
func laneFrontiers(shards []*Shard) []LaneFrontier {
	var of []LaneFrontier
	for _, s := range shards {
		lanes := []*lane{s.Main}
		if len(s.lanes) <= fewHeld {
			lanes = s.all()
		}
		for _, l := range lanes {
			if l.done() {
				continue
			}
			f := LaneFrontier{Token: s.Token, Frontier: l.Settled, Topic: l.Topic}
			if l == s.Main {
				f.Excluded = s.topics(func(other *lane) bool { return !other.done() })
			}
			of = append(of, f)
		}
	}
	return of
}
