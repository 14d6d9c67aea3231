package engine

import "time"

// discard is discard.sql. The statement can succeed, fail, or succeed with a lost answer.
func (w *world) discard(plan []*Discard) {
	fails := w.faults && w.pick(4, "discarding fails") == 0
	written := !fails || w.pick(1, "after") == 0
	mine := map[int16]bool{}
	for _, d := range plan {
		if mine[d.Shard] = d.Owner.ClaimVersion == w.version[d.Shard]; !mine[d.Shard] || !written || !w.requests[d.Position] {
			continue
		}
		delete(w.requests, d.Position)
		if w.receipts[d.Position] {
			continue
		}
		e, r := w.at[d.Position], w.rows[d.Position]
		if w.exact && w.wire[d.Position] && (r == nil || r.revision == 0) {
			w.Fatalf("event %d counts as discarded although it was sent", d.Position)
		}
		if r == nil {
			w.entries++
			r = &modelRow{Item: w.item(e), entry: w.entries}
			w.rows[d.Position] = r
		}
		r.revision++
		r.State, r.Blocks, r.due = StateDiscarded, false, time.Time{}
		e.excused, w.dropped[d.Position] = true, true
	}
	w.moved("discard")
	w.slot = func() {
		if !fails {
			w.e.Discarded(plan, mine)
		}
	}
}
