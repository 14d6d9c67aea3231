package engine

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"pgregory.net/rapid"

	"github.com/millrace-go/millrace/internal/format/stored"
)

// write adds an event to a new or an open transaction.
func (w *world) write(*rapid.T) {
	key := fmt.Sprint("key-", w.pick(w.keyCount-1, "key"))
	tx := len(w.open) + len(w.committed) + 1000*len(w.events)
	if open := slices.Sorted(maps.Keys(w.open)); len(open) > 0 && w.pick(1, "same") == 0 {
		tx = open[w.pick(len(open)-1, "tx")]
	}
	if holder, taken := w.locked[key]; taken && holder != tx {
		return
	}
	w.open[tx], w.locked[key] = true, tx
	shard := int16(key[len(key)-1]-'0') % w.shards
	w.sequence++
	if w.pick(7, "gap") == 7 { // positions of other relays' shards
		w.sequence += 1 << w.pick(32, "size of the gap")
	}
	e := &modelEvent{position: w.sequence, tx: tx, key: key, shard: shard, topic: fmt.Sprint("topic-", key[len(key)-1]/2%2)}
	if w.pick(9, "scheduled") == 0 {
		e.due, e.excused = w.now.Add(time.Minute), true
	}
	e.aggregate = fmt.Sprint(key, "/", w.pick(w.aggregates-1, "aggregate"))
	e.broken = w.faults && w.pick(9, "broken") == 0
	e.stubborn = w.faults && w.pick(9, "stubborn") == 0
	w.events, w.at[e.position] = append(w.events, e), e
}

func (w *world) end(*rapid.T) {
	open := slices.Sorted(maps.Keys(w.open))
	if len(open) == 0 {
		return
	}
	tx := open[w.pick(len(open)-1, "tx")]
	if w.pick(4, "roll back") > 0 {
		w.committed[tx] = true
	}
	delete(w.open, tx)
	maps.DeleteFunc(w.locked, func(_ string, holder int) bool { return holder == tx })
	w.moved("commit")
}

func (w *world) item(e *modelEvent) *Item {
	i := &Item{Position: e.position, Size: 200, Delay: max(0, e.due.Sub(w.now).Milliseconds())}
	i.Event = stored.Event{Shard: e.shard, EventID: fmt.Sprint(e.position), Topic: e.topic, AggregateType: "a", AggregateID: e.aggregate}
	i.PartitionKey.String, i.PartitionKey.Valid = e.key, true
	if e.due.IsZero() {
		i.Delay = 0
	}
	return i
}

// away says that an event has a receipt or a row.
func (w *world) away(position int64) bool { return w.receipts[position] || w.rows[position] != nil }

// read is read.sql.
func (w *world) read(t *rapid.T) {
	if w.plan != nil || w.seen != w.e.Version || w.e.Version == 0 {
		return
	}
	p, ok := w.e.PlanRead()
	if !ok {
		return
	}
	r := ReadResult{Snapshot: fmt.Sprint("T", len(w.snapshots)), Version: w.control}
	r.Whole = p.CaughtUp && len(w.snapshots)%3 > 0 // most reads of such a plan are read_recent.sql
	w.snapshots[r.Snapshot] = maps.Clone(w.committed)
	pages := r.Snapshot
	if p.DrainSnapshot != "" {
		pages = p.DrainSnapshot
	}
	var late, fresh []*Item
	for n, l := range p.Lanes {
		got := 0
		highest, gapEnd := int64(0), int64(math.MaxInt64)
		excluded := strings.Split(l.Excluded(), ",")
		for _, e := range w.events {
			if e.shard != l.Shard.Token.Shard {
				continue
			}
			if w.committed[e.tx] {
				highest = e.position
				if e.position > p.Upto[n] {
					gapEnd = min(gapEnd, e.position-1)
				}
			}
			if l.Topic != "" && l.Topic != e.topic || slices.Contains(excluded, e.topic) {
				continue
			}
			if p.CaughtUp && e.position > l.Read.Position && w.snapshots[l.Read.Snapshot][e.tx] {
				t.Fatalf("the plan says that the relay has caught up, but position %d is unread", e.position)
			}
			i := w.item(e)
			i.Lane = n
			w.readUnder[i] = w.partitions[e.topic]
			switch {
			case e.position <= l.Read.Position:
				if p.DrainSnapshot != "" && slices.ContainsFunc(late, func(other *Item) bool { return other.Position == e.position }) {
					continue // read_late.sql returns an event for its first lane only
				}
				if e.position > p.DrainAfter && w.snapshots[pages][e.tx] && !w.snapshots[l.Read.Snapshot][e.tx] && !w.away(e.position) {
					i.Late = true
					late = append(late, i)
				}
			case w.committed[e.tx] && (r.Whole || got < p.Wanted[n]) && (p.Upto[n] == Unbounded || e.position <= p.Upto[n] && !w.away(e.position)):
				got++
				fresh = append(fresh, i)
			}
		}
		r.Highest, r.GapEnds = append(r.Highest, highest), append(r.GapEnds, gapEnd)
		r.Claims = append(r.Claims, w.version[l.Shard.Token.Shard])
	}
	byPosition := func(a, b *Item) int { return int(a.Position - b.Position) }
	slices.SortFunc(late, byPosition)
	slices.SortFunc(fresh, byPosition)
	if p.DrainSnapshot != "" && len(late) > 0 {
		// The page's window may be empty. Like that of read_late.sql, it jumps over a gap in the positions.
		if end := max(p.DrainAfter+3, late[0].Position-1); late[len(late)-1].Position > end {
			late, r.Searched = slices.DeleteFunc(late, func(i *Item) bool { return i.Position > end }), end
		}
	}
	late = late[:min(len(late), p.MaxLate)]
	r.Late = len(late)
	if p.DrainSnapshot == "" && len(late) > 2 { // too many in one transaction
		late, r.Late = nil, p.MaxLate
	}
	bytes := int64(0)
	for _, i := range slices.Concat(late, fresh) {
		if bytes > 0 && bytes >= p.MaxBytes {
			r.Cut = true
			break
		}
		bytes += i.Size
		r.Items = append(r.Items, i)
	}
	slices.SortFunc(r.Items, byPosition)
	w.plan, w.result = &p, r
}

func (w *world) take(*rapid.T) {
	if w.plan != nil {
		if w.seen = w.result.Version; w.seen == w.e.Version {
			w.e.TakenOver(*w.plan, w.result)
			w.e.Take(*w.plan, w.result)
		}
		w.plan = nil
	}
}

// rowsDo runs the next operation on parked rows, as startParking does. The engine gets the result in a later step.
func (w *world) rowsDo(*rapid.T) {
	if w.slot != nil {
		w.slot()
		w.slot = nil
		return
	}
	switch e := w.e; {
	case len(e.toPark) > 0:
		w.park(e.PlanPark(w.some(3, "rows")))
	case w.seen != e.Version || e.Version == 0:
		c := Control{Version: w.control, Partitions: maps.Clone(w.partitions), Pauses: Pauses{maps.Clone(w.pauses.Topics), maps.Clone(w.pauses.Aggregates)}}
		for n := range w.shards {
			c.Keys = append(c.Keys, w.keys(n)...)
		}
		for position := range w.requests {
			asked := w.at[position]
			c.Discards = append(c.Discards, Discard{Place: Place{asked.shard, position}, Topic: asked.topic})
		}
		claims := w.claims
		w.slot = func() {
			if claims == w.claims { // or the keys of the new shards are missing
				w.seen = c.Version
				e.Obey(c, w.now)
			}
		}
	case len(e.PlanDiscard()) > 0:
		w.discard(e.PlanDiscard())
	case !e.reviveAt.IsZero() && !w.now.Before(e.reviveAt):
		w.revive(e.PlanRevive(w.now))
	case len(e.releases) > 0:
		if of, limit := e.PlanRelease(); len(of) > 0 {
			w.followers(of, limit)
		}
	case e.DueIn(w.now):
		if limit, ok := e.PlanDue(); ok {
			w.due(limit)
		}
	}
}

func (w *world) park(rows []ParkedAs) {
	fails := w.faults && w.pick(4, "parking fails") == 0
	written := !fails || w.pick(1, "after") == 0
	mine := map[int16]bool{}
	for _, r := range rows {
		n := r.Event.Shard
		if mine[n] = r.Shard.ClaimVersion == w.version[n]; !mine[n] || !written {
			continue
		}
		if r.Failure.Class == "crash" && !w.deadly[r.Position] {
			w.Fatalf("event %d is blamed for crashes that did not happen while it was sent alone", r.Position)
		}
		if r.State == StateQuarantined && r.Failure.Class == ClassUnexplained {
			w.Fatalf("event %d is quarantined without a permanent error", r.Position)
		}
		row := w.rows[r.Position]
		switch {
		case r.Item.Parked == nil && row == nil:
			row = &modelRow{}
			w.entries++
			row.entry = w.entries
		case r.Item.Parked == nil, row == nil || row.revision != r.Item.Parked.Revision:
			continue
		case r.State == StateBlocked && !row.Blocks: // one that has a place keeps it
			w.entries++
			row.entry = w.entries
		}
		row.ParkedAs, row.due, row.updated = r, time.Time{}, w.now
		if r.Skipped {
			w.at[r.Position].excused = true
		}
		switch r.State {
		case StateScheduled:
			row.due = w.at[r.Position].due
		case StateRetrying:
			row.due = w.now.Add(r.Delay)
		}
		w.rows[r.Position] = row
	}
	w.moved("park")
	w.slot = func() {
		if fails {
			w.e.Unpark(rows)
		} else {
			w.e.ParkedRows(rows, mine, w.now)
		}
	}
}

// revivable is the condition of parked_revive.sql.
func (r *modelRow) revivable() bool {
	return r.State == StateQuarantined && r.Failure.Class == ClassCrash && r.Attempts >= 1 && r.Attempts <= MaxRevivals &&
		r.override == "" && (r.Blocks || r.revision == 0)
}

// revive is parked_revive.sql. Only new deaths may quarantine a revived event again.
func (w *world) revive(shards []*Shard) {
	var revived []Revival
	next := time.Duration(-1)
	for _, r := range w.sortedRows() {
		n := r.Event.Shard
		if !r.revivable() || !slices.ContainsFunc(shards, func(s *Shard) bool { return s.Token.Shard == n && s.ClaimVersion == w.version[n] }) {
			continue
		}
		if wait := r.updated.Add(FirstRevival << (r.Attempts - 1)).Sub(w.now); wait > 0 {
			if next < 0 || wait < next {
				next = wait
			}
			continue
		}
		r.State, r.due = StateRetrying, w.now
		if w.suspects[n].suspect == r.Position {
			delete(w.suspects, n)
		}
		delete(w.deadly, r.Position)
		revived = append(revived, Revival{Place: r.Item.Place()})
	}
	w.moved("retry")
	w.slot = func() { w.e.Revived(revived, next, w.now) }
}

func (w *world) load(r *modelRow) *Item {
	i := w.item(w.at[r.Position])
	i.Delay = 0
	i.Parked = &Parked{State: r.State, Blocks: r.Blocks, Attempts: r.Attempts, Revision: r.revision, Entry: int64(r.entry), Topic: r.override}
	i.Parked.Unexplained = r.Failure.Class == ClassUnexplained
	return i
}

func (w *world) sortedRows() []*modelRow {
	rows := slices.Collect(maps.Values(w.rows))
	slices.SortFunc(rows, func(a, b *modelRow) int { return a.entry - b.entry })
	return rows
}

func (w *world) followers(of []KeyRow, limit Room) {
	if w.faults && w.pick(4, "reading followers fails") == 0 {
		w.slot = func() { w.e.Released(of, nil, nil, true) }
		return
	}
	more := map[OrderKey]bool{}
	var items []*Item
	loaded := map[int64]bool{}
	for _, position := range w.e.FollowersInMemory(of).Positions {
		loaded[position] = true
	}
	for _, k := range of {
		got := 0
		for _, r := range w.sortedRows() {
			if r.Event.Shard != k.Shard || r.orderKey() != k.OrderKey || !r.Blocks || int64(r.entry) <= k.After || loaded[r.Position] {
				continue
			}
			if got++; got > min(2, limit.Rows/len(of)) {
				more[k.OrderKey] = true
				break
			}
			items = append(items, w.load(r))
		}
	}
	w.slot = func() { w.e.Released(of, items, more, false) }
}

func (w *world) due(limit Room) {
	var items []*Item
	next := time.Duration(-1)
	held := w.e.SkippedTopics()
	for _, r := range w.sortedRows() {
		s := w.e.Shards[r.Event.Shard]
		switch {
		case s == nil || s.leaving || r.due.IsZero() || w.e.loaded[r.Item.Place()] != nil:
		case r.due.After(w.now):
			if wait := r.due.Sub(w.now); next < 0 || wait < next {
				next = wait
			}
		case slices.Contains(held, cmp.Or(r.override, r.Topic)):
		case len(items) < min(2, limit.Rows):
			items = append(items, w.load(r))
		default:
			next = 0
		}
	}
	w.slot = func() { w.e.TakeDue(items, next, w.now) }
}

// takeover: another relay has the shard for a while.
func (w *world) takeover(*rapid.T) {
	if w.faults {
		n := int16(w.pick(int(w.shards)-1, "shard"))
		if s := w.e.Shards[n]; s != nil {
			w.e.Lose(s)
		}
	}
}

// restart replaces the engine. Either its process was killed, or the database is another incarnation, in which the stored
// frontiers mean nothing.
func (w *world) restart(*rapid.T) {
	old := w.e
	w.e = New(old.config, -1)
	w.e.Window, w.e.few, w.e.atOnce = old.Window, old.few, old.atOnce
	w.plan, w.slot, w.storing, w.inFlight = nil, nil, nil, nil
	restored := w.pick(3, "restored") == 0
	for n := range w.shards {
		if restored {
			w.stored[n] = Frontier{"1:1:", 0}
		} else {
			w.takeovers[n] += w.some(GuardAfter, "deaths")
		}
		w.adopt(n)
	}
}

// overtake: another relay has a shard and parks an event, and this one does not know yet.
func (w *world) overtake(*rapid.T) {
	n := int16(w.pick(int(w.shards)-1, "shard"))
	w.version[n]++
	unsent := map[string]bool{}
	for _, e := range w.events {
		if e.shard != n || !w.committed[e.tx] || e.excused || w.receipts[e.position] {
			continue
		}
		if w.rows[e.position] == nil && !unsent[e.key] && w.pick(1, "refused") == 0 {
			w.entries++
			w.rows[e.position] = &modelRow{Item: w.item(e), State: StateRetrying, Blocks: true, Attempts: 1, entry: w.entries, due: w.now}
		}
		unsent[e.key] = true
	}
	w.moved("park")
}

func (w *world) handOver(*rapid.T) {
	if s := w.e.Shards[int16(w.pick(int(w.shards)-1, "shard"))]; s != nil {
		w.e.Leave(s)
	}
}

func (w *world) release(*rapid.T) {
	for _, s := range w.e.left() {
		w.keep(s)
		w.e.Lose(s)
	}
}

func (w *world) claim(*rapid.T) {
	for n := range w.shards {
		if s := w.e.Shards[n]; s != nil && s.ClaimVersion != w.version[n] {
			w.e.Lose(s) // a renewal brought that
		}
		if w.e.Shards[n] == nil {
			w.adopt(n)
		}
	}
}

func (w *world) wait(*rapid.T) { w.now = w.now.Add(time.Hour) }

// stall: a topic has taken nothing for a while.
func (w *world) stall(*rapid.T) {
	w.now = w.now.Add(stallAfter + time.Second)
	if w.faults {
		w.e.HoldStalled(w.now)
	}
}
