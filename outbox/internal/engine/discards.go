package engine

import "slices"

// Discard is an operator's request to discard an event that had no parked row. Only the shard's owner knows when the event is not in
// flight, so it writes the row.
//
// The event's topic starts no batch meanwhile. Otherwise a later event of the key could pass an event that the next owner still sends.
type Discard struct {
	Place
	Topic string
	Owner *Shard
	done  bool // it is written, and the topic continues when Obey has read the keys again
}

// request replaces the requests that are done by those in the database. A request that is not done stays even if the database has
// lost it, because only the answer to its statement may be missing.
func (e *Engine) request(discards []Discard) {
	e.endDiscards(func(d *Discard) bool { return d.done })
	for _, d := range discards {
		if d.Owner = e.Shards[d.Shard]; d.Owner != nil && !d.Owner.leaving && e.discards[d.Place] == nil {
			e.discards[d.Place] = &d
			e.queue(d.Topic).discards++
		}
	}
}

func (e *Engine) endDiscards(which func(*Discard) bool) {
	for at, d := range e.discards {
		if which(d) {
			delete(e.discards, at)
			e.queue(d.Topic).discards--
		}
	}
}

// PlanDiscard returns the requests to carry out: those whose event is neither in flight nor waiting for its receipt. Call it only
// when PlanPark returns nothing.
func (e *Engine) PlanDiscard() (plan []*Discard) {
	if len(e.discards) == 0 {
		return nil
	}
	acked := map[Place]bool{}
	for _, i := range slices.Concat(e.Acked, e.settling) {
		acked[i.Place()] = true
	}
	for at, d := range e.discards {
		if !d.done && !acked[at] && e.queue(d.Topic).inFlight == 0 {
			plan = append(plan, d)
		}
	}
	return plan
}

// Discarded records that the requests were carried out in the shards in mine. Each of these events now has a receipt or a discarded
// row. It forgets the requests' other shards and returns them, with the number of requests in shards that the relay still owns.
func (e *Engine) Discarded(plan []*Discard, mine map[int16]bool) (lost []*Shard, owned int) {
	topics := map[*topicQueue]bool{}
	for _, d := range plan {
		switch s := d.Owner; {
		case s.gone:
		case !mine[d.Shard]:
			lost = append(lost, s)
			e.Lose(s)
		default:
			owned++
			d.done, s.discarded[d.Position], topics[e.queue(d.Topic)] = true, true, true
		}
	}
	for q := range topics {
		q.filter(e.dropDiscarded)
	}
	e.Version = 0 // an event may have been parked since its request, and its key is free now
	e.passMarks()
	return lost, owned
}

// dropDiscarded forgets an event that this relay has discarded. Reads return it, because they skip parked rows only after a claim.
func (e *Engine) dropDiscarded(i *Item) bool {
	drop := i.Parked == nil && i.Shard.discarded[i.Position]
	if drop {
		e.forget(i)
	}
	return drop
}
