// Package gather combines the rows that many goroutines want to insert into one statement, and keeps the order of each key. A consumer
// uses it for the inbox rows of one subscription, where each goroutine delivers one message.
//
// A goroutine calls [Gatherer.Join] with its row, and so becomes a member of the group that is currently open. It then waits in
// [Member.Written], and finally calls [Member.Finish]. The group's first member, its leader, runs the statement for all. The leader waits
// until the group is full or the earliest deadline of its members has come. It also waits until the previous group is written.
//
// A row that the statement does not store is "left out". Its goroutine must then handle the message by itself, after the previous
// member of its key has finished. Members of the same key that still wait are left out too, so that they cannot overtake it.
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
	room, writing chan struct{} // semaphores: for maxMembers members, and for one statement at a time

	mu   sync.Mutex
	open *group[Row] // nil while no member waits
}

// group is the members whose rows share one statement. over is closed when the statement has ended.
type group[Row any] struct {
	members []*Member[Row]
	byID    map[string]*Member[Row]
	due     time.Time
	timer   *time.Timer // fires at due
	over    chan struct{}
}

// Member is one row's place in a group. The goroutine that has joined calls Written and then Finish.
type Member[Row any] struct {
	gatherer *Gatherer[Row]
	leads    bool // it is the group's first member, and runs the statement
	finished chan struct{}
	failed   atomic.Bool

	// The gatherer's mutex guards these.
	row    Row
	group  *group[Row]
	before *Member[Row] // the previous member of the same key, or nil
	fate   fate
	behind bool // an earlier member of the same key was left out; this member's own row may still have been written
}

// fate says what has become of a member's row.
type fate int

const (
	waiting fate = iota
	written
	leftOut
)

// New returns a Gatherer. It starts no goroutine.
func New[Row any](write Write[Row]) *Gatherer[Row] {
	return &Gatherer[Row]{write: write, room: make(chan struct{}, maxMembers), writing: make(chan struct{}, 1)}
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
	m := &Member[Row]{gatherer: g, finished: make(chan struct{}), row: row}
	// If m cannot join now, wait until the key's previous member has finished, and try once more.
	if g.add(m, id, before, due) || before.Await(ctx) && g.add(m, id, nil, due) {
		return m
	}
	<-g.room
	return nil
}

// add puts m into the open group, or opens a group with m as its leader. It returns false if m cannot join now.
func (g *Gatherer[Row]) add(m *Member[Row], id string, before *Member[Row], due time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case before.blocks(), before != nil && before.failed.Load():
		return false
	case g.open == nil:
		m.leads = true
		g.open = &group[Row]{byID: map[string]*Member[Row]{}, due: due, timer: time.NewTimer(time.Until(due)), over: make(chan struct{})}
	case g.open.byID[id] != nil:
		return false
	}
	m.group, m.before = g.open, before
	g.open.members, g.open.byID[id] = append(g.open.members, m), m
	if len(g.open.members) == fullGroup {
		due = time.Now()
	}
	g.open.advance(due)
	return true
}

// blocks reports whether the key's next member must wait until m has finished. The next member must wait if m, or an earlier member of
// its key, was left out. The message that was left out may still fail and be parked in the inbox. The key's next row must not be inserted
// before then, or its statement would miss the parked event and overtake it.
func (m *Member[Row]) blocks() bool { return m != nil && (m.fate == leftOut || m.behind) }

// advance moves the group's deadline to due, if due is earlier. The group may be nil.
func (p *group[Row]) advance(due time.Time) {
	if p != nil && due.Before(p.due) {
		p.due = due
		p.timer.Reset(time.Until(due))
	}
}

// Hurry makes the open group due now.
func (m *Member[Row]) Hurry() {
	m.gatherer.mu.Lock()
	defer m.gatherer.mu.Unlock()
	m.gatherer.open.advance(time.Now())
}

// Written waits for the member's group, and reports whether its row is known to have committed.
func (m *Member[Row]) Written(ctx context.Context) bool {
	if m.leads {
		m.gatherer.lead(ctx, m.group)
	}
	select {
	case <-m.group.over:
		return m.fate == written
	case <-ctx.Done():
		m.gatherer.mu.Lock()
		defer m.gatherer.mu.Unlock()
		m.fate = leftOut
		return false
	}
}

// lead runs in the leader's goroutine. It waits for the group's deadline and for the previous group, and then writes the rows. If ctx
// ends first, all members are left out.
func (g *Gatherer[Row]) lead(ctx context.Context, p *group[Row]) {
	select {
	case <-p.timer.C:
	case <-ctx.Done():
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
	g.open = nil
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
	close(p.over)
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
	m.group.advance(time.Now())
	m.gatherer.mu.Unlock()
	select {
	case <-m.finished:
		return !m.failed.Load()
	case <-ctx.Done():
		return false
	}
}
