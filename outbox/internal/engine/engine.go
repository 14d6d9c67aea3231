package engine

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// Engine keeps track of the events that a relay has in memory, and decides what the relay does next. It does no I/O. Only one goroutine
// may use it.
//
// An event that was read is counted (admit), queued for its topic (place), sent in a batch (NextBatch), and removed once its result is
// stored (forget). An event that cannot be sent now is parked instead: stored in the database as waiting.
//
// A shard is a part of the outbox, and its stored frontier is where the next owner starts to read. Each read leaves a mark, which counts
// the unfinished events of that read. The stored frontier passes a mark only when the mark's count is zero. doc.go defines the other
// terms.
type Engine struct {
	config Config

	Shards map[int16]*Shard
	topics map[string]*topicQueue
	order  []*topicQueue // the topics with events in memory, which take turns in this order
	last   *topicQueue   // caches the last lookup

	Rows     int              // events in memory
	Bytes    int64            // the size of these events
	reading  Room             // memory reserved for the running read
	loading  Room             // memory reserved for the running load of parked events
	sweeping Room             // memory reserved for the running sweep, the search for events that reads have missed
	seq      uint64           // numbers the events in the order in which they came into memory
	inFlight int              // batches that are being sent
	acks     uint64           // counts the broker's acknowledgements in all topics
	Acked    []*Item          // acknowledged events that wait for their receipts to be written
	settling []*Item          // acknowledged events whose receipts are being written
	swept    map[Place]*Shard // events that a sweep has found, and that have no receipt and are not parked yet
	drain    *drain           // set while late events are read page by page, because one read cannot return them all
	limit    int              // events still to be read; -1 = no limit
	Window   int64            // how many positions a read may cover when it skips events
	storeNow bool             // the next write of the frontiers must not wait, because it resets a count of takeovers: see StoreNow
	suspects int              // the least number of events that a shard's guard sends one by one: see Adopt

	partitions map[string]int32 // the confirmed number of partitions of each topic

	parking
	holding
}

// Config has the settings that decisions depend on. outbox.SubscriberConfig describes them and supplies the defaults.
type Config struct {
	BatchSize, MaxInFlight int
	MaxUnsettled           int
	MaxUnsettledBytes      int64
	MinBackoff, MaxBackoff time.Duration
	MaxAttempts            int
	MinHold, MaxHold       time.Duration
	SweepInterval          time.Duration
	Skip                   map[string]bool // the topics in which later events of a key may overtake a refused event

	// MaxBackoffAfter replaces MaxBackoff for the pause after a failed send. It may be nil.
	MaxBackoffAfter func(failure error) time.Duration
}

// Room is an amount of memory, in events and in bytes.
type Room struct {
	Rows  int
	Bytes int64
}

const never = 24 * time.Hour // much longer than a limited run

// New returns an engine without shards. Pass a limit of -1 for a relay that keeps running. Any other limit is for RunOnce: the engine
// then reads at most limit events, and tries each once.
func New(config Config, limit int) *Engine {
	if limit >= 0 { // each event is tried once
		config.MinBackoff, config.MaxBackoff = never, never
	}
	return &Engine{
		config: config, Shards: map[int16]*Shard{}, topics: map[string]*topicQueue{}, swept: map[Place]*Shard{}, limit: limit, Window: ResumeWindow, suspects: guardEvents,
		parking: newParking(), holding: holding{few: fewHeld, atOnce: lanesAtOnce},
	}
}

// Adopt starts reading a shard from its stored frontier. If the shard has changed owners repeatedly without progress, one of its events
// may be crashing the relays. The shard then gets a guard, which sends events one at a time to find the culprit.
func (e *Engine) Adopt(c Claimed) {
	if old := e.Shards[c.Shard]; old != nil {
		e.Lose(old)
	}
	s := newShard(c.Token, c.Frontier, c.ResumeTo)
	s.counted = c.Takeovers > 0
	e.Shards[c.Shard] = s
	e.adoptLanes(s, c)
	e.adoptKeys(s, c.Keys)
	if c.Takeovers >= GuardAfter {
		s.guard = &guard{suspect: c.Suspect, tries: c.SuspectTries, left: max(e.suspects, 2*e.config.MaxUnsettled/len(e.Shards))}
	}
}

// Lose forgets a shard that this relay does not own any more. Its events in flight are forgotten when they end.
func (e *Engine) Lose(s *Shard) {
	delete(e.Shards, s.Token.Shard)
	s.gone = true
	e.discard(s)
	e.Acked = slices.DeleteFunc(e.Acked, func(i *Item) bool {
		if i.Shard == s {
			e.uncount(i)
		}
		return i.Shard == s
	})
	maps.DeleteFunc(e.swept, func(_ Place, of *Shard) bool { return of == s })
	// If this relay claims the shard again, it must read the rows again, even those still in flight.
	maps.DeleteFunc(e.loaded, func(_ Place, i *Item) bool { return i.Shard == s })
}

// Leave stops work on a shard. GiveBack returns the shard once it has nothing in flight.
func (e *Engine) Leave(s *Shard) {
	s.leaving = true
	e.discard(s)
}

// discard forgets the waiting events of a shard. Their marks stay pending, so the frontier stays below them and the next owner
// reads them.
func (e *Engine) discard(s *Shard) {
	drop := func(i *Item) bool {
		if i.Shard == s {
			e.uncount(i)
		}
		return i.Shard == s
	}
	for _, q := range e.order {
		q.filter(drop)
	}
	e.discardParking(s, drop)
}

// left returns the leaving shards that have nothing in flight.
func (e *Engine) left() []*Shard {
	return e.sorted(func(s *Shard) bool { return s.leaving && s.inFlight == 0 })
}

// Owned returns the shards that are not leaving, in order.
func (e *Engine) Owned() []*Shard {
	return e.sorted(func(s *Shard) bool { return !s.leaving })
}

func (e *Engine) sorted(which func(*Shard) bool) []*Shard {
	var shards []*Shard
	for _, s := range e.Shards {
		if which(s) {
			shards = append(shards, s)
		}
	}
	slices.SortFunc(shards, func(a, b *Shard) int { return cmp.Compare(a.Token.Shard, b.Token.Shard) })
	return shards
}

// queue returns the queue of a topic.
func (e *Engine) queue(topic string) *topicQueue {
	if e.last != nil && e.last.topic == topic { // the usual case
		return e.last
	}
	q := e.topics[topic]
	if q == nil {
		q = newTopicQueue(strings.Clone(topic)) // the original would keep its whole row in memory
		e.topics[q.topic] = q
	}
	e.last = q
	return q
}

// admit counts an event that has come into memory and gives it its place in the order.
func (e *Engine) admit(s *Shard, m *mark, i *Item) {
	e.seq++
	i.seq, i.Shard, i.mark = e.seq, s, m
	if m != nil {
		m.pending++
	}
	if e.limit > 0 {
		e.limit--
	}
	e.count(i, 1)
}

// count adds an event (n = 1) to the memory use of the engine, its shard and its topic, or subtracts it (n = -1).
func (e *Engine) count(i *Item, n int) {
	bytes := int64(n) * i.Size
	q := e.queue(i.Destination())
	e.Rows, i.Shard.rows, q.rows = e.Rows+n, i.Shard.rows+n, q.rows+n
	e.Bytes, i.Shard.bytes, q.bytes = e.Bytes+bytes, i.Shard.bytes+bytes, q.bytes+bytes
	if !q.listed {
		q.listed, e.order = true, append(e.order, q)
	}
	if i.wasRefused() {
		e.countRetry(q, n, bytes)
	}
}

// uncount removes an event from memory. Its mark stays pending, so the frontier cannot pass it.
func (e *Engine) uncount(i *Item) {
	e.count(i, -1)
	if e.loaded[i.Place()] == i {
		delete(e.loaded, i.Place())
	}
}

// forget removes an event from memory and lets the frontier pass it. Call it only if the database has stored that the event is sent or
// parked, or has stored a separate frontier (a lane) for the event's topic. Otherwise the shard's next owner would skip the event.
func (e *Engine) forget(i *Item) {
	e.uncount(i)
	delete(e.swept, i.Place())
	if i.mark != nil {
		i.mark.pending--
	}
}

// room returns how many more events fit into memory.
func (e *Engine) room() int {
	room := e.config.MaxUnsettled - e.Rows - e.loading.Rows - e.sweeping.Rows
	if e.limit >= 0 {
		room = min(room, e.limit)
	}
	return room
}

// byteRoom returns how many more bytes fit into memory.
func (e *Engine) byteRoom() int64 {
	return e.config.MaxUnsettledBytes - e.Bytes - e.loading.Bytes - e.sweeping.Bytes
}

// loadRoom returns the memory that a sweep or a load of parked events may use. They get at most an eighth of the engine's memory, so that
// the reading of new events continues.
func (e *Engine) loadRoom() Room {
	r := Room{min(ParkLimit, max(1, e.config.MaxUnsettled/8), e.room()-e.reading.Rows), min(max(1, e.config.MaxUnsettledBytes/8), e.byteRoom()-e.reading.Bytes)}
	if r.Rows <= 0 || r.Bytes <= 0 {
		return Room{}
	}
	return r
}

// place decides where an event waits. Usually it joins the queue for its topic's next batch. It is parked instead if it is not due yet,
// or if an earlier event of its key is parked.
func (e *Engine) place(i *Item) {
	if e.dropDiscarded(i) {
		return
	}
	if i.crashesRelays() {
		e.convict(i)
		return
	}
	if i.Parked == nil && i.Delay > 0 {
		e.park(i, ParkedAs{State: StateScheduled, Delay: time.Duration(i.Delay) * time.Millisecond})
		return
	}
	if i.keyed() {
		if k := e.blocking(i); k != nil {
			e.wait(k, i)
			return
		}
	}
	q := e.queue(i.Destination())
	if q.isHeld() { // the topic takes no events now; this one is read from the database again later
		e.putBack(i)
		return
	}
	q.ready = append(q.ready, i)
}

// NextBatch returns the next batch to send, or nil if no topic is ready. The topics take turns. While a shard has a guard, only one
// event is sent at a time.
func (e *Engine) NextBatch(now time.Time) *Batch {
	size := e.config.BatchSize
	guarded := e.guarded(now)
	if guarded {
		if e.inFlight > 0 {
			return nil
		}
		size = 1
	}
	for n, q := range e.order {
		if len(q.ready) == 0 || q.inFlight >= e.config.MaxInFlight {
			continue
		}
		if q.doubt.ask && q.inFlight == 0 && !q.waits(now) {
			e.sendCanaryFirst(q) // an event of another key shows whether the broker fails, or only one event does
		}
		if guarded && !q.waits(now) && q.ready[0].crashesRelays() {
			// The method place also checks crashesRelays, but misses an event that has waited behind a parked one. Treat the event as if
			// the broker had refused it. parkRefused then parks the later events of its key too.
			q.ready[0].refused = errCrashes
			e.parkRefused(q)
			continue
		}
		// A stuck publisher keeps its events in memory, so one topic's events in flight may fill at most half of the memory.
		rows := min(size, min(q.allowance, max(e.config.MaxUnsettled/2, 1))-q.sending.Rows)
		items := q.next(now, e.unpaused(q, rows), e.config.MaxUnsettledBytes/2)
		if len(items) == 0 {
			continue
		}
		e.order = append(slices.Delete(e.order, n, n+1), q)
		b := &Batch{
			Topic: q.topic, Generation: q.generation, Number: q.nextBatch, turns: q.turns, heard: &q.heard, Partitions: e.partitions[q.topic],
			Items: items, Verdicts: make([]verdict, len(items)),
			Alone:   guarded,
			Suspect: guarded && items[0].Shard.guard != nil && items[0].Attempts == 0, // an event whose earlier attempt did not crash this relay is no suspect
		}
		q.nextBatch++
		if q.stuckSince.IsZero() {
			q.stuckSince = now
		}
		if q.inFlight == 0 {
			q.busySince = now
		}
		q.inFlight++
		e.inFlight++
		for _, i := range items {
			i.Shard.inFlight++
		}
		return b
	}
	e.order = slices.DeleteFunc(e.order, func(q *topicQueue) bool {
		q.listed = q.rows > 0
		return !q.listed
	})
	return nil
}

// unpaused returns how many of a topic's next events, at most n, come before the first event of a paused aggregate. That event is
// parked once no earlier event is in flight.
func (e *Engine) unpaused(q *topicQueue, n int) int {
	if len(e.paused.Aggregates) == 0 {
		return n
	}
	n = min(n, len(q.ready))
	first := slices.IndexFunc(q.ready[:max(n, 0)], e.isPaused)
	switch {
	case first > 0:
		return first
	case first < 0:
		return n
	case q.inFlight > 0:
		q.dirty = true // start no batch until those in flight have ended
		return 0
	}
	waiting := len(q.ready)
	e.parkPaused(q)
	if len(q.ready) == waiting {
		return 1 // it could not be parked: send it despite the pause, or the topic would stop for ever
	}
	return e.unpaused(q, n)
}

// Unanswered returns the topic that has waited longest for any answer from the publisher, and how long it has waited. The duration is 0
// if nothing is being sent.
func (e *Engine) Unanswered(now time.Time) (topic string, longest time.Duration) {
	for _, q := range e.order {
		if q.inFlight == 0 {
			continue
		}
		if wait := min(now.Sub(q.busySince), now.Sub(q.lastHeard(now))); wait > longest {
			topic, longest = q.topic, wait
		}
	}
	return topic, longest
}

// SendsFail reports whether events in memory wait because a send to their topic has failed, or because the topic takes no events.
func (e *Engine) SendsFail() bool {
	return slices.ContainsFunc(e.order, func(q *topicQueue) bool { return q.rows > 0 && (q.failures > 0 || q.hold != nil) })
}

// Idle reports whether every event that was read is settled or waits for an attempt.
func (e *Engine) Idle() bool { return e.inFlight == 0 && len(e.Acked) == 0 && len(e.toPark) == 0 }

// WakeAt returns when the next backoff or hold ends, or the zero time.
func (e *Engine) WakeAt() time.Time {
	var at time.Time
	earlier := func(t time.Time) {
		if !t.IsZero() && (at.IsZero() || t.Before(at)) {
			at = t
		}
	}
	for _, q := range e.order {
		if q.inFlight < e.config.MaxInFlight {
			earlier(q.wakeAt())
		}
	}
	if e.crowded() { // many topics take no events, so they are tested in shared rounds instead of each at its own time
		earlier(e.nextRound)
		return at
	}
	for _, q := range e.held {
		earlier(q.probeAt())
	}
	return at
}
