// Package gather combines the rows that many goroutines want to insert into one statement, and keeps the order of each key. A consumer
// uses it for the inbox rows of one subscription, where each goroutine delivers one message.
//
// A goroutine calls [Gatherer.Join] with its row, and so becomes a member of the group that is currently open. It then waits in
// [Member.Written], and finally calls [Member.Finish]. When the group is full or the earliest deadline of its members has come, one
// member becomes its leader. The leader waits until the previous group is written, and then runs the statement for all.
//
// A row that the statement does not store is "left out". Its goroutine must then handle the message by itself, after the previous
// member of its key has finished. Members of the same key that still wait are left out too, so that they cannot overtake it.
//
// With [Gatherer.Take], a key's next message can write the rows of the key's waiting members itself.
package gather

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// fullGroup is the number of members at which a group is written without waiting for its deadline.
	fullGroup = 500
	// maxMembers bounds the unfinished members, each of which has a goroutine. One group can fill while another is written.
	maxMembers = 2 * fullGroup
)

// Write stores rows, which are in order for each key. It returns the ids of those that have committed.
type Write[Row any] func(ctx context.Context, rows []Row) (written []string)

// Gatherer forms the groups. It is safe for concurrent use.
type Gatherer[Row any] struct {
	write         Write[Row]
	linger        time.Duration
	room, writing chan struct{} // semaphores: for maxMembers members, and for one statement at a time

	mu       sync.Mutex
	open     *group[Row] // nil while no member waits
	overlaps bool        // a key's next message has arrived while its previous member waited, so lingering can gain something
}

// group is the members whose rows share one statement.
type group[Row any] struct {
	members []*Member[Row]
	byID    map[string]*Member[Row]
	soonest time.Time // the end of its lingering
	due     time.Time
	timer   *time.Timer // fires at due; the member that hears it becomes the leader
	isLed   bool
}

// Member is one row's place in a group. The goroutine that has joined calls Written and then Finish.
type Member[Row any] struct {
	gatherer *Gatherer[Row]
	id       string
	decided  chan struct{} // closed when the statement with its row has ended
	finished chan struct{}
	failed   atomic.Bool

	// The gatherer's mutex guards these.
	row    Row
	group  *group[Row]
	before *Member[Row] // the previous member of the same key, or nil
	fate   fate
	inLoad bool
	behind bool // an earlier member of the same key was left out; this member's own row may still have been written
}

// fate says what has become of a member's row.
type fate int

const (
	waiting fate = iota
	taken        // it waits in a Load
	written
	leftOut
)

// New returns a Gatherer. It starts no goroutine.
//
// In a backlog, each deadline has passed, so a group would be written with its first row. It therefore stays open for linger,
// unless it is full or somebody calls Await. It does not linger if messages arrive only one at a time.
func New[Row any](write Write[Row], linger time.Duration) *Gatherer[Row] {
	return &Gatherer[Row]{write: write, linger: linger, room: make(chan struct{}, maxMembers), writing: make(chan struct{}, 1)}
}

// Join adds a row to the open group, and moves the group's deadline to due if that is earlier. The parameter before is the previous
// member of the row's key, or nil. If that member was left out, Join first waits until it has finished.
//
// Join returns nil if the group has a row with this id already, if before has failed, or if ctx ends.
func (g *Gatherer[Row]) Join(ctx context.Context, id string, row Row, before *Member[Row], due time.Time) *Member[Row] {
	select {
	case g.room <- struct{}{}:
	case <-ctx.Done():
		return nil
	}
	m := &Member[Row]{gatherer: g, id: id, decided: make(chan struct{}), finished: make(chan struct{}), row: row}
	// If m cannot join now, wait until the key's previous member has finished, and try once more.
	if g.add(m, before, due) || before.Await(ctx) && g.add(m, nil, due) {
		return m
	}
	<-g.room
	return nil
}

// add puts m into the open group, or opens a group. It returns false if m cannot join now.
func (g *Gatherer[Row]) add(m, before *Member[Row], due time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.noteOverlap(before)
	switch {
	case before.blocks(), before != nil && before.failed.Load():
		return false
	case g.open == nil:
		g.open = g.newGroup(due)
	case g.open.byID[m.id] != nil:
		return false
	}
	m.group, m.before = g.open, before
	g.open.members, g.open.byID[m.id] = append(g.open.members, m), m
	if len(g.open.members) == fullGroup {
		g.open.advance(time.Now())
	}
	g.open.advanceAfterLingering(due)
	return true
}

// noteOverlap is called when the message after before has arrived. The caller holds the mutex.
func (g *Gatherer[Row]) noteOverlap(before *Member[Row]) {
	g.overlaps = g.overlaps || before != nil && before.gatherer == g && before.fate == waiting
}

func (g *Gatherer[Row]) newGroup(due time.Time) *group[Row] {
	p := &group[Row]{byID: map[string]*Member[Row]{}, due: due}
	if g.overlaps {
		p.soonest = time.Now().Add(g.linger)
	}
	if due.Before(p.soonest) {
		p.due = p.soonest
	}
	p.timer = time.NewTimer(time.Until(p.due))
	return p
}

// blocks reports whether the key's next member must wait until m has finished. It must wait if m or an earlier member of its key was
// left out. It must also wait if m is in a Load, which may still leave m out. A message that was left out may fail and be parked in
// the inbox. The key's next row must not be inserted before then, or its statement would miss the parked event and overtake it.
func (m *Member[Row]) blocks() bool {
	return m != nil && (m.fate == leftOut || m.fate == taken || m.behind)
}

// advance moves the group's deadline to due, if due is earlier. The group may be nil.
func (p *group[Row]) advance(due time.Time) {
	if p != nil && due.Before(p.due) {
		p.due = due
		p.timer.Reset(time.Until(due))
	}
}

// advanceAfterLingering is advance, but not before the group has lingered.
func (p *group[Row]) advanceAfterLingering(due time.Time) {
	if p != nil && due.Before(p.soonest) {
		due = p.soonest
	}
	p.advance(due)
}

// Hurry makes the open group due as soon as it has lingered.
func (m *Member[Row]) Hurry() {
	m.gatherer.mu.Lock()
	defer m.gatherer.mu.Unlock()
	m.gatherer.open.advanceAfterLingering(time.Now())
}

// Written waits for the member's group, and reports whether its row is known to have committed.
func (m *Member[Row]) Written(ctx context.Context) bool {
	for {
		select {
		case <-m.group.timer.C:
			m.gatherer.lead(ctx, m.group)
		case <-m.decided:
			return m.fate == written
		case <-ctx.Done():
			m.gatherer.mu.Lock()
			m.fate = leftOut
			m.gatherer.mu.Unlock()
			return false
		}
	}
}

// lead runs in the leader's goroutine. It waits for the previous group, and then writes the rows. If ctx ends first, all members are
// left out. It does nothing if the group has a leader already.
func (g *Gatherer[Row]) lead(ctx context.Context, p *group[Row]) {
	g.mu.Lock()
	wasLed := p.isLed
	p.isLed = true
	g.mu.Unlock()
	if wasLed {
		return
	}
	select {
	case g.writing <- struct{}{}:
		defer func() { <-g.writing }()
	case <-ctx.Done():
	}
	var ids []string
	defer func() { g.end(p, ids) }()
	if rows := g.seal(p); len(rows) > 0 && ctx.Err() == nil {
		ids = g.write(ctx, rows)
	}
}

// seal closes the group to new members, and returns the rows to write: those of the members that are not left out.
func (g *Gatherer[Row]) seal(p *group[Row]) []Row {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open == p { // otherwise Take has emptied it
		g.open = nil
	}
	p.leaveFollowers()
	rows := make([]Row, 0, len(p.members))
	for _, m := range p.members {
		if m.fate == waiting {
			rows = append(rows, m.row)
		}
	}
	return rows
}

// leaveFollowers leaves out each member that must wait for the previous member of its key. It reports whether there was any.
func (p *group[Row]) leaveFollowers() (some bool) {
	for _, m := range p.members {
		if m.before.blocks() {
			m.fate, some = leftOut, true
		}
	}
	return some
}

// end marks the members with these ids as written and all others as left out, and wakes them.
func (g *Gatherer[Row]) end(p *group[Row], ids []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, m := range p.members {
		m.fate = leftOut
	}
	for _, id := range ids {
		p.byID[id].fate = written
	}
	for _, m := range p.members {
		m.behind = m.before.blocks()
	}
	// The open group may have members that follow a member that was just left out. Leave these followers out right now, so that further
	// members of their keys wait in Join. Otherwise a busy key would keep adding members behind the followers, and each added member
	// would be left out in turn.
	if g.open != nil && g.open.leaveFollowers() {
		g.open.advance(time.Now())
	}
	for _, m := range p.members {
		close(m.decided)
	}
}

// Finish ends the membership, and lets the key's next message continue. Pass false if this message or an earlier one of its key must be
// delivered again first.
func (m *Member[Row]) Finish(ok bool) {
	m.gatherer.mu.Lock()
	m.row, m.group, m.before = *new(Row), nil, nil // otherwise a busy key would keep all its rows in memory
	m.gatherer.mu.Unlock()
	m.failed.Store(!ok)
	close(m.finished)
	<-m.gatherer.room
}

// Await makes the member's group due now, and waits until the member has finished. It reports whether the key's next message may
// continue. For a nil member, it returns true.
func (m *Member[Row]) Await(ctx context.Context) bool {
	if m == nil {
		return true
	}
	m.gatherer.mu.Lock()
	if !m.inLoad {
		m.group.advance(time.Now())
	}
	m.gatherer.mu.Unlock()
	select {
	case <-m.finished:
		return !m.failed.Load()
	case <-ctx.Done():
		return false
	}
}
