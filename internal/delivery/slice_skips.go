package delivery

// A small slice that has only skips needs no transaction. Its members join the INSERT that single skips share (skips.go), and step aside
// meanwhile: they stay unanswered, but the subscriber offers the next records of their keys. gathered_skip.go does the same for a single
// message.
//
// A record's Aside is its own membership in that INSERT, and its Before is that of its key's previous skip. Each membership must end with
// Finish, because the key's next record waits for that in Await.

import (
	"cmp"
	"context"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/transport"
)

// minSkips is the least number of skips for which a slice runs a transaction of its own. A smaller slice joins the shared INSERT.
const minSkips = 32

// gather adds the members of a small slice to the shared statement, if all of them are simple skips, and reports whether it did.
// A record that the statement leaves out is nacked, and returns as a single message.
func (s *slice) gather(ctx context.Context) bool {
	mayStepAside := !s.members[0].record.Fetched.IsZero() // only a subscriber with key queues sets this time
	// The first slices after a start (starting) must leave new events to the Consumer, which writes crash notes.
	if s.starting || len(s.members) >= minSkips || !mayStepAside {
		return false
	}
	for _, m := range s.members {
		isSimple := s.identify(m)
		if isSimple {
			m.skippedType, isSimple = s.routes.skips.insertableType(&m.Delivery)
		}
		if !isSimple {
			return false
		}
	}
	last := map[int]transport.Aside{} // for each queue, its latest member that has joined
	for _, m := range s.members {
		if !s.isFree(m) { // an earlier member of its queue was left to the Consumer
			continue
		}
		before, _ := cmp.Or(last[m.record.Queue], m.record.Before).(*gathered) // nil if no earlier skip of the key waits
		joined := s.routes.skips.join(&m.Delivery, m.skippedType, before, m.record.Fetched)
		if joined == nil {
			s.leaveToConsumer(m)
			continue
		}
		m.record.Aside = joined // tells the subscriber that the record steps aside
		last[m.record.Queue] = joined
		go s.finishGathered(ctx, m, joined, before) // the subscriber waits for the member's ack or nack
	}
	return true
}

// finishGathered waits for the shared statement. If that has written the member's row, it calls the hooks and acks. Otherwise it nacks.
func (s *slice) finishGathered(ctx context.Context, m *member, joined, before *gathered) {
	keyMayContinue := false
	defer m.Message.Nack() // does nothing after the ack
	defer func() { joined.Finish(keyMayContinue) }()
	if !joined.Written(ctx) {
		return
	}
	// The row has committed, so the member is acked in any case. If an earlier skip must come again, Finish passes that on to later ones.
	keyMayContinue = before.Await(ctx) // true for nil
	s.reporting.Lock()
	defer s.reporting.Unlock()
	s.routes.skips.noteSkipped(m.skippedType)
	endTrace := func() {}
	if s.config.Trace.Tracer != nil {
		endTrace = s.trace([]*member{m})
	}
	s.config.Effect.Report(&m.Delivery, inbox.Applied, nil)
	endTrace()
	s.addNewEvents(s.partition, 1) // the partition's slices grow with its number of new events
	m.Message.Ack()
}

// awaitGathered waits for the earlier skips of the members' keys, so that no member overtakes them. If one must be delivered again, the
// member behind it is left to the Consumer.
func (s *slice) awaitGathered(ctx context.Context) {
	for _, m := range s.members {
		before, _ := m.record.Before.(*gathered)
		if s.isFree(m) && !before.Await(ctx) {
			s.leaveToConsumer(m)
		}
	}
}
