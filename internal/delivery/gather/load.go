package gather

import (
	"context"
	"slices"
)

// Load is members of one key that have left their group, because the key's next message writes their rows in its own transaction. They
// wait in Written until End. A Load is not safe for concurrent use.
type Load[Row any] struct {
	Rows []Row // in the order of the key

	gatherer *Gatherer[Row]
	group    group[Row]
}

// Take removes last and the earlier members of its key from the open group. The load is nil if last is no member of that group.
// earlier is the key's latest member that Take has not got, or nil. It must have finished before the load's rows are written.
func (g *Gatherer[Row]) Take(last *Member[Row]) (load *Load[Row], earlier *Member[Row]) {
	if last == nil || last.gatherer != g {
		return nil, last
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.noteOverlap(last)
	open := g.open
	members, earlier := open.waitingUpTo(last)
	if len(members) == 0 {
		return nil, last
	}
	load = &Load[Row]{gatherer: g, group: group[Row]{members: members, byID: map[string]*Member[Row]{}}}
	for _, m := range members {
		m.fate, m.inLoad = taken, true
		load.Rows, load.group.byID[m.id] = append(load.Rows, m.row), m
		delete(open.byID, m.id)
	}
	open.members = slices.DeleteFunc(open.members, func(m *Member[Row]) bool { return m.inLoad })
	if len(open.members) == 0 {
		g.discardOpenGroup()
	}
	return load, earlier
}

// waitingUpTo returns last and the members of its key that wait directly before it in p, the oldest first. earlier is the member before
// those, or nil. p may be nil. The caller holds the mutex.
func (p *group[Row]) waitingUpTo(last *Member[Row]) (members []*Member[Row], earlier *Member[Row]) {
	m := last
	for p != nil && m != nil && m.group == p && m.fate == waiting {
		members = append(members, m)
		m = m.before
	}
	slices.Reverse(members)
	return members, m
}

// discardOpenGroup drops the open group, which is empty. The caller holds the mutex.
func (g *Gatherer[Row]) discardOpenGroup() {
	g.open.isLed = true // the timer may have fired already, and no former member may then become the leader
	g.open.timer.Stop()
	g.open = nil
}

// End lets the members continue. written has the ids of the rows that have committed, and all other members are left out.
func (l *Load[Row]) End(written []string) { l.gatherer.end(&l.group, written) }

// Write stores the rows by the Gatherer's own statement, and returns the ids for End. It uses only the values of ctx, because the answer
// to the key's next message ends that context. The statement is cancelled if the last member stops waiting, as after a forced cancellation.
func (l *Load[Row]) Write(ctx context.Context) (written []string) {
	gone := l.group.members[len(l.group.members)-1].finished
	select {
	case <-gone:
		return nil
	default:
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	go func() {
		select {
		case <-gone:
			cancel()
		case <-ctx.Done():
		}
	}()
	return l.gatherer.write(ctx, l.Rows)
}

// InLoad reports whether Take has got the member.
func (m *Member[Row]) InLoad() bool {
	m.gatherer.mu.Lock()
	defer m.gatherer.mu.Unlock()
	return m.inLoad
}
