package engine

import (
	"cmp"
	"math"
	"slices"
)

// LateLimit is the largest number of late events in one read. More are drained in pages.
const LateLimit = 5000 // late events of one read; more are drained in pages

// ReadPlan describes one read. Its slices have one entry for each lane. The statement is read.sql, or read_late.sql during a
// drain.
type ReadPlan struct {
	Lanes         []*lane
	Wanted        []int
	Upto          []int64
	bounds        []int64
	epochs        []int
	Rows          int
	MaxBytes      int64
	MaxLate       int
	DrainAfter    int64
	DrainSnapshot string

	// CaughtUp means that the lanes are main lanes with one snapshot, and that every event visible in it has been read.
	CaughtUp bool
}

// ReadResult is the answer to a ReadPlan.
type ReadResult struct {
	Snapshot string
	Version  int64   // of the control row
	Claims   []int64 // claim_version of each lane's shard
	Highest  []int64 // position in each lane's shard; nil if no lane was asked for it
	GapEnds  []int64 // the position before the first event above each lane's window; nil if no lane has a window
	Late     int     // number of late events that exist, at most MaxLate
	Searched int64   // a page of late events has searched only up to this position; 0 = to the end
	Cut      bool    // events were dropped because memory was short
	Whole    bool    // the read has ignored Wanted, and found every committed event
	Items    []*Item

	LastTimer  int64 // the last id that a timer has taken; 0 if unknown
	FreeShards int
}

// Visible returns the highest visible position in the n-th lane's shard.
func (r ReadResult) Visible(n int) int64 {
	if n < len(r.Highest) {
		return r.Highest[n]
	}
	return 0
}

// reach returns how far a read has searched the n-th lane: its window, and the gap in the shard's positions that follows. All shards
// share one sequence, so a gap can span any number of windows. An event that commits in the gap afterwards is a late one.
func (p ReadPlan) reach(n int, r ReadResult) int64 {
	if n < len(r.GapEnds) {
		return min(r.GapEnds[n], p.bounds[n])
	}
	return p.Upto[n]
}

// Fit drops events until the result has about this many bytes, and sorts each lane's events by position. It drops fresh events
// before late ones, and high positions first. At least one event stays.
func (r *ReadResult) Fit(most int64) {
	var bytes int64
	for _, i := range r.Items {
		bytes += i.Size
	}
	if bytes <= most { // the database returns them almost in this order
		slices.SortFunc(r.Items, func(a, b *Item) int { return cmp.Or(cmp.Compare(a.Lane, b.Lane), cmp.Compare(a.Position, b.Position)) })
		return
	}
	slices.SortFunc(r.Items, byPosition)
	bytes = 0
	for _, late := range []bool{true, false} {
		for n, i := range r.Items {
			switch {
			case i == nil || i.Late != late:
			case bytes >= most:
				r.Items[n], r.Cut = nil, true
			default:
				bytes += i.Size
			}
		}
	}
	r.Items = slices.DeleteFunc(r.Items, func(i *Item) bool { return i == nil })
}

func byPosition(a, b *Item) int { return cmp.Compare(a.Position, b.Position) }

// drain exists while there are more late events than one read may return. The relay reads them in pages, under the snapshot that
// found them. It reads no fresh event meanwhile, which could overtake a late event of its aggregate.
type drain struct {
	snapshot string
	after    int64
	lanes    []*lane
	marks    []*mark
}

// PlanRead plans the next read and reserves memory for it. It returns false if memory is full or no lane can be read.
func (e *Engine) PlanRead() (ReadPlan, bool) {
	e.reading = Room{}
	free := e.room()
	if e.limit < 0 && e.Rows > 0 && free < e.config.MaxUnsettled/8 {
		return ReadPlan{}, false // wait for more room, because many small reads are expensive
	}
	bytes := e.byteRoom()
	if free <= 0 || bytes <= 0 {
		return ReadPlan{}, false
	}
	lanes := e.readable()
	if len(lanes) == 0 {
		return ReadPlan{}, false
	}
	planExclusions(lanes)
	e.reading = Room{free, bytes}
	p := ReadPlan{Lanes: lanes, MaxBytes: bytes, MaxLate: min(LateLimit, free)}
	if e.drain != nil {
		p.DrainAfter, p.DrainSnapshot = e.drain.after, e.drain.snapshot
	}
	total := 0
	for _, l := range lanes {
		total += l.wanted
	}
	catching := map[*Shard]bool{} // the main lane waits while a topic's lane is about to catch up
	for _, l := range lanes {
		wanted := l.wanted
		if total > free {
			wanted = max(1, wanted*free/total)
		}
		if e.limit >= 0 { // each lane in turn, until it turns out empty
			wanted = min(wanted, max(0, free-p.Rows))
			if l.empty {
				wanted = 0
			}
		}
		probe := l.Topic != "" && !l.tried && e.limit < 0 && e.queue(l.Topic).hold != nil // it will probably not catch up
		if probe {
			p.MaxBytes = min(bytes, max(e.config.MaxUnsettledBytes/2, 1)) // a few large events of a stuck topic could fill the memory
		}
		if probe && len(e.held)+len(e.open) > e.few {
			wanted = 1 // the database stops searching at the first event
		}
		if l.Topic != "" && !probe && l.Shard.Main.Read.Position-l.Read.Position < e.Window {
			wanted = max(wanted, 1)
			catching[l.Shard] = e.lanesTurn
		}
		if e.drain != nil {
			wanted = 0
		}
		p.Rows += wanted
		p.Wanted = append(p.Wanted, wanted)
		p.Upto = append(p.Upto, l.Window(e.Window))
		p.bounds = append(p.bounds, l.bound())
		p.epochs = append(p.epochs, l.epoch)
	}
	for n, l := range lanes {
		if l.Topic == "" && catching[l.Shard] {
			p.Wanted[n] = 0
		}
	}
	p.CaughtUp = e.drain == nil && e.limit < 0 && !slices.ContainsFunc(lanes, func(l *lane) bool {
		return l.Read != l.end || l.Read.Snapshot != lanes[0].Read.Snapshot || l.Window(e.Window) != Unbounded
	})
	return p, true
}

// readable returns the lanes that can be read now.
func (e *Engine) readable() []*lane {
	if e.drain != nil {
		var lanes []*lane
		for n, l := range e.drain.lanes {
			if !l.Shard.gone && !l.Shard.leaving && !e.drain.marks[n].closed(l) {
				lanes = append(lanes, l)
			}
		}
		if len(lanes) > 0 {
			return lanes
		}
		e.drain = nil
	}
	lanes := e.nextLanes()
	for _, s := range e.Owned() {
		lanes = append(lanes, s.Main)
	}
	slices.SortFunc(lanes, byShard)
	return lanes
}

// closed reports whether the lane was rewound after the mark was opened.
func (m *mark) closed(l *lane) bool { return !slices.Contains(l.marks, m) }

// Window returns the highest position for the next read, which then skips settled events. It returns Unbounded if nothing needs
// skipping.
func (l *lane) Window(size int64) int64 {
	if l.Topic == "" && l.ResumeTo == 0 && l.Excluded() == "" {
		return Unbounded
	}
	return min(l.Read.Position+size, l.bound())
}

// bound returns the position that the next read must not pass.
func (l *lane) bound() int64 {
	switch {
	case l.Topic != "":
		return l.Shard.Main.Read.Position
	case l.ResumeTo > 0:
		return l.ResumeTo
	}
	return math.MaxInt64
}

// TakenOver forgets and returns the shards that belonged to another relay during the read. Such a read lacks the events that the
// other relay has parked, so later events would overtake them. late counts the events in flight, which this relay may not settle.
func (e *Engine) TakenOver(p ReadPlan, r ReadResult) (lost []*Shard, late int) {
	for n, l := range p.Lanes {
		if !l.Shard.gone && r.Claims[n] != l.Shard.ClaimVersion {
			lost = append(lost, l.Shard)
			late += l.Shard.inFlight
			e.Lose(l.Shard)
		}
	}
	return lost, late
}

// Take queues the events of a read and moves the frontiers. It reports whether another read should follow at once.
func (e *Engine) Take(p ReadPlan, r ReadResult) (more bool) {
	e.reading = Room{}
	late := 0
	for _, i := range r.Items {
		if i.Late {
			late++
		}
	}
	complete := late == r.Late && r.Late < p.MaxLate
	if e.drain == nil && complete {
		return e.takeAll(p, r)
	}
	e.takePage(p, r, complete)
	return true
}

func (e *Engine) takeAll(p ReadPlan, r ReadResult) (more bool) {
	e.trim(&r)
	perLane := make([][]*Item, len(p.Lanes))
	for _, i := range r.Items {
		perLane[i.Lane] = append(perLane[i.Lane], i)
	}
	for n, l := range p.Lanes {
		if l.Shard.gone || l.Shard.leaving || l.epoch != p.epochs[n] {
			continue
		}
		to := Frontier{r.Snapshot, l.Read.Position}
		fresh := 0
		for _, i := range perLane[n] {
			if !i.Late {
				fresh++
				to.Position = max(to.Position, i.Position)
			}
		}
		exhausted := (r.Whole || fresh < p.Wanted[n]) && !r.Cut // everything up to the window was looked at
		if exhausted && p.Upto[n] != Unbounded {
			to.Position = max(to.Position, min(p.reach(n, r), r.Visible(n)))
			if l.ResumeTo > 0 || l.Topic != "" {
				to.Position = max(to.Position, p.reach(n, r))
			}
		}
		if p.Upto[n] != Unbounded {
			more = more || e.limit < 0 && (l.ResumeTo > 0 || to.Position >= p.Upto[n])
			if to.Position >= l.ResumeTo {
				l.ResumeTo = 0
			}
		}
		if exhausted && p.Upto[n] == Unbounded {
			l.end = to
		}
		l.adapt(p.Wanted[n], fresh, e.config.MaxUnsettled)
		l.empty = l.empty || p.Wanted[n] > 0 && exhausted && fresh == 0 && l.ResumeTo == 0 &&
			(p.Upto[n] == Unbounded || to.Position < p.Upto[n] || l.Topic != "" && to.Position == l.Shard.Main.Read.Position)
		more = more || fresh > 0 && !exhausted || e.limit >= 0 && !l.empty
		m := l.advance(to)
		for _, i := range inVersionOrder(perLane[n]) {
			e.enqueue(l, m, i)
		}
		l.passMarks()
		if l.Topic != "" && exhausted && p.Wanted[n] > 0 && to == l.Shard.Main.Read {
			l.merged = true // it has caught up with the main lane, and stays until its events are settled
		}
	}
	return more
}

// trim drops fresh events, highest positions first, if memory cannot hold them together with the late events.
func (e *Engine) trim(r *ReadResult) {
	surplus := len(r.Items) - e.room()
	if surplus > 0 {
		slices.SortFunc(r.Items, byPosition)
	}
	for k := len(r.Items) - 1; k >= 0 && surplus > 0; k-- {
		if !r.Items[k].Late {
			r.Items[k] = nil
			r.Cut = true
			surplus--
		}
	}
	if r.Cut {
		r.Items = slices.DeleteFunc(r.Items, func(i *Item) bool { return i == nil })
	}
}

// takePage queues a page of late events. It ignores the fresh events of the same read, because they must not overtake late ones.
func (e *Engine) takePage(p ReadPlan, r ReadResult, complete bool) {
	if e.drain == nil {
		e.drain = &drain{snapshot: r.Snapshot}
		for n, l := range p.Lanes {
			if l.Shard.gone || l.Shard.leaving || l.epoch != p.epochs[n] {
				continue
			}
			m := &mark{Frontier: Frontier{r.Snapshot, l.Read.Position}, open: true}
			l.marks = append(l.marks, m)
			l.moved()
			e.drain.lanes, e.drain.marks = append(e.drain.lanes, l), append(e.drain.marks, m)
		}
	}
	d := e.drain
	for _, i := range r.Items {
		if !i.Late {
			continue
		}
		d.after = max(d.after, i.Position)
		n := slices.Index(d.lanes, p.Lanes[i.Lane])
		if n >= 0 && !d.lanes[n].Shard.gone && !d.lanes[n].Shard.leaving && !d.marks[n].closed(d.lanes[n]) {
			e.enqueue(d.lanes[n], d.marks[n], i)
		}
	}
	if complete && r.Searched > 0 {
		d.after = r.Searched
	} else if complete {
		for n, l := range d.lanes {
			if l.Shard.gone || l.Shard.leaving || d.marks[n].closed(l) {
				continue
			}
			d.marks[n].open = false
			l.Read = d.marks[n].Frontier
			l.passMarks()
		}
		e.drain = nil
	}
}

// Rereading returns how far the relay has come, and how far it must go, while it passes settled events before it can read new ones.
// Otherwise both are 0.
func (e *Engine) Rereading() (at, to int64) {
	at = math.MaxInt64
	for _, s := range e.Shards {
		switch l := s.Main; {
		case e.drain != nil && e.drain.after > 0:
			at, to = e.drain.after, max(to, l.Read.Position)
		case l.ResumeTo > 0:
			at, to = min(at, l.Read.Position), max(to, l.ResumeTo)
		}
	}
	return min(at, to), to
}

// enqueue admits and places an event that a read returned.
func (e *Engine) enqueue(l *lane, m *mark, i *Item) {
	if l.Topic == "" {
		if q := e.queue(i.Topic); q.isHeld() {
			e.ensureLane(l.Shard, q)
		}
		if own := l.Shard.laneOf(i.Topic); own != l {
			e.exclude(own)
			return // that lane reads the event again
		}
	}
	e.admit(l.Shard, m, i)
	e.place(i)
}
