package inbox

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// scheduler keeps the waiting members of a Batch, and counts its open transactions. Whenever either changes, it asks load.patience
// whether a batch starts. The methods that do not lock mu expect their caller to hold it.
type scheduler struct {
	wait   time.Duration // BatchConfig.Wait
	runner *runner

	effectTime atomic.Int64 // a moving average, in nanoseconds; 0 before the first effect

	mu      sync.Mutex // guards the fields below
	waiting []*member  // the members that no transaction has picked yet, in the order of their calls
	running int        // the number of open shared transactions
	sharing int        // the number of members in those transactions
	single  int        // the number of events in a transaction of their own
	timerAt time.Time  // when the latest timer of startBatchesAt fires

	// These fields are what earlier transactions have shown.
	shape     shape // how large the transactions may be, and how many
	quickLead int   // the lead of quick batches over slow ones; above 0, effects count as quick
}

// maxQuickLead limits quickLead, so effects stop counting as quick after at most this many slow batches in a row. One slow batch
// proves little, because a busy processor also delays quick effects.
const maxQuickLead = 16

// startSingle reports whether an event can run at once in a transaction of its own, without becoming a member. If so, call endSingle
// after that transaction. widest is how many transactions the pool allows now. It is stored, because the limit of a pool can change.
func (s *scheduler) startSingle(e *Event, widest int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shape.widest = widest
	gathers := len(s.waiting) > 0 || s.wait > 0
	if gathers || s.running+s.single >= s.shape.width() || s.loadWith(e, 1).patience() > 0 {
		return false
	}
	s.single++
	return true
}

// endSingle notes that an event's own transaction has ended, which may make room for a batch.
func (s *scheduler) endSingle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.single--
	if s.shape.size == 1 { // at this size no batches run, so single events must count, or the size would never grow again
		s.shape.resize(1, 1, s.running+s.single) // as for a batch of one event, which was in time
	}
	s.startBatches()
}

func (s *scheduler) join(m *member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting = append(s.waiting, m)
	s.startBatches()
}

// leave removes a waiting member. It returns false if a transaction has picked the member already.
func (s *scheduler) leave(m *member) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.waiting, m)
	if i < 0 {
		return false
	}
	s.waiting = slices.Delete(s.waiting, i, i+1)
	return true
}

func (s *scheduler) onTimer() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startBatches()
}

// startBatches starts every batch that has waited long enough. If the remaining members only need to wait a little longer, it sets
// a timer. If they need a transaction to end, that transaction calls startBatches again.
func (s *scheduler) startBatches() {
	for len(s.waiting) > 0 {
		since, patience := s.waiting[0].since, s.loadWith(&s.waiting[0].event, len(s.waiting)).patience()
		switch {
		case patience == untilOneEnds:
			return
		case patience > 0 && time.Since(since) < patience:
			s.startBatchesAt(since.Add(patience))
			return
		}
		members := s.pick()
		s.running++
		s.sharing += len(members)
		go s.runBatch(members, s.shape.width()) // the members' calls of Once wait for this goroutine
	}
}

// loadWith returns the load if this many events wait, of which oldest is the first.
func (s *scheduler) loadWith(oldest *Event, waiting int) load {
	burst := 0
	if each := time.Duration(s.effectTime.Load()); each > 0 && time.Since(oldest.Terms.Fetched) < justFetched {
		burst = int(burstWork / each)
	}
	return load{
		waiting: waiting, running: s.running, sharing: s.sharing, single: s.single,
		size: s.shape.size, width: s.shape.width(), wait: s.wait, burst: burst, quick: s.quickLead > 0,
	}
}

// startBatchesAt calls startBatches at the given time. It sets no second timer for the same moment.
func (s *scheduler) startBatchesAt(at time.Time) {
	if !at.Equal(s.timerAt) {
		s.timerAt = at
		time.AfterFunc(time.Until(at), s.onTimer)
	}
}

// pick removes the members of one batch from s.waiting, the oldest first, and returns them. It leaves a member that has another consumer
// than the oldest, or the same id or key as an earlier member.
func (s *scheduler) pick() (picked []*member) {
	type key struct{ topic, key string }
	ids, keys := make(map[string]bool, s.shape.size), make(map[key]bool, s.shape.size)
	consumer := s.waiting[0].event.Consumer
	s.waiting = slices.DeleteFunc(s.waiting, func(m *member) bool {
		if len(picked) == s.shape.size {
			return false
		}
		e := &m.event
		k := key{e.Delivery.Topic, string(e.Delivery.Key)}
		keyed := e.Delivery.Key != nil
		keySeen := keyed && keys[k]
		fits := e.Consumer == consumer && !ids[e.ID] && !keySeen
		if fits {
			picked = append(picked, m)
		}
		ids[e.ID] = true
		keys[k] = keys[k] || keyed // also if the member is left, because later events of its key must not overtake it
		return fits
	})
	return picked
}

// runBatch runs the picked members, learns from the result, and finishes the members. width is the width when they were picked.
func (s *scheduler) runBatch(members []*member, width int) {
	result := s.runner.run(members)

	s.mu.Lock()
	s.notePace(result.quick)
	s.running--
	s.sharing -= len(members)
	inTime := 0 // the members that the transaction has not left out for lack of time
	for _, m := range members {
		if !errors.Is(m.fallbackReason, errNoTime) {
			inTime++
		}
		m.fallsBack = !m.hasResult()
		if m.fallsBack {
			s.single++
		}
	}
	if result.lostRace {
		s.shape.giveWay(len(members), width) // fewer or smaller transactions hold fewer locks
	} else if len(members) > 1 {
		s.shape.resize(len(members), inTime, s.running+s.single) // shrinks if time was short, and grows after enough calm batches
	}
	s.startBatches()
	s.mu.Unlock()

	for _, m := range members {
		close(m.finished)
	}
}

// noteEffect adds an effect that has just ended to effectTime. If effects end together, some may go unnoted.
func (s *scheduler) noteEffect(began time.Time) {
	const memory = 16 // effects
	took, before := int64(time.Since(began)), s.effectTime.Load()
	before = cmp.Or(before, took)
	s.effectTime.Store(before + (took-before)/memory)
}

// notePace raises quickLead after a batch of quick effects, and lowers it after any other. Call it while s.sharing still includes
// the batch.
//
// Events wait for a full batch while effects are quick, and that only pays under a backlog. So no batch counts as quick while there
// are too few events to fill one, or while each event can have its own transaction.
func (s *scheduler) notePace(quick bool) {
	events := len(s.waiting) + s.sharing + s.single
	backlog := events > max(s.shape.size, s.shape.width())
	if quick && backlog {
		s.quickLead = min(s.quickLead+1, maxQuickLead)
	} else {
		s.quickLead = max(s.quickLead-1, 0)
	}
}
