package engine

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

// Why a topic is held.
const (
	holdPaused      = "paused"      // by an operator
	holdUnavailable = "unavailable" // missing, forbidden, or its partitions changed
	HoldStalled     = "stalled"     // it filled the memory without an acknowledgement
)

// How long a topic may fill the memory.
const (
	stallAfter     = 10 * time.Second       // without an acknowledged batch
	overtakenAfter = 500 * time.Millisecond // without any verdict, after the broker has answered for another topic
)

const (
	fewHeld     = 16                     // up to this many held topics have a lane in every shard, and are tried as soon as they are due
	lanesAtOnce = 128                    // most lanes of topics in one read, and most probes in one round
	roundPause  = 500 * time.Millisecond // between two rounds of probes, while more than a few topics are held
)

// holding is the engine's state for held topics. The work for them is bounded for each read and each second, however many they
// are. So with 10,000 held topics, each is tried only about every 40 s. If thousands of topics fail at once on an overloaded
// machine, the relay can still lose its lease and begin another session.
type holding struct {
	held        []*topicQueue // held and not being probed
	open        []*topicQueue // being probed or catching up; they take turns in this order
	nextRound   time.Time
	answeredAt  time.Time // when a batch of any topic last made progress
	lanesTurn   bool      // in every second read, main lanes wait for the lanes that are about to catch up
	few, atOnce int       // fewHeld and lanesAtOnce
}

// Held returns the number of held topics, except those being probed.
func (e *Engine) Held() int { return len(e.held) }

// crowded reports whether probes happen in rounds. A limited run tries all topics at once.
func (e *Engine) crowded() bool { return len(e.held) > e.few && e.limit < 0 }

// hold says why a topic is held, and until when.
type hold struct {
	reason   string
	err      string
	failures int
	due      time.Time // time of the next probe; a paused topic has no probes
	probing  bool      // events are being sent to test the topic
	over     bool      // resumed; the hold ends when the topic has no event in memory, which its lanes would read twice
}

func (q *topicQueue) isHeld() bool { return q.hold != nil && !q.hold.probing }

// probeAt returns when to try a held topic again, or the zero time.
func (q *topicQueue) probeAt() time.Time {
	if !q.isHeld() || q.hold.reason == holdPaused || q.rows > 0 {
		return time.Time{}
	}
	return q.hold.due
}

// LaneRow is a row of outbox_lane.
type LaneRow struct {
	Token
	Topic string
	Frontier
	Held     bool
	Reason   string
	Err      string
	Failures int
}

func (e *Engine) adoptLanes(s *Shard, c Claimed) {
	for _, row := range c.Lanes {
		from := row.Frontier
		if from.Position > c.Frontier.Position { // also after a restore, which makes stored frontiers invalid
			from = c.Frontier
		}
		q := e.queue(row.Topic)
		l := e.addLane(s, q, from, c.ResumeTo)
		l.saved, l.exists = true, true
		switch resumed := row.Reason == holdPaused && e.Version > 0 && !e.paused.Topics[row.Topic]; {
		case row.Held && q.hold == nil && !resumed:
			q.hold = &hold{reason: row.Reason, err: row.Err, failures: row.Failures}
			e.held = append(e.held, q)
			e.setAside(q, true) // this relay may have ended the hold and read events of the topic
		case row.Held != (q.hold != nil):
			l.outdate()
		}
		e.openLanes(q)
	}
	for _, q := range e.held {
		if len(s.lanes) >= e.few {
			break
		}
		e.ensureLane(s, q)
	}
}

// ensureLane gives a held topic a lane in a shard, starting at the settled frontier. Call it before the main lane passes an unsent
// event of the topic. In a shard without such an event the topic needs no lane.
func (e *Engine) ensureLane(s *Shard, q *topicQueue) {
	if s.lanes[q.topic] == nil {
		e.addLane(s, q, s.Main.Settled, max(s.Main.ResumeTo, s.Main.Read.Position)).outdate()
	}
}

func (e *Engine) addLane(s *Shard, q *topicQueue, from Frontier, resumeTo int64) *lane {
	l := s.newLane(q.topic, from, resumeTo)
	s.lanes[q.topic] = l
	q.lanes = append(slices.DeleteFunc(q.lanes, func(old *lane) bool { return old.Shard.gone }), l)
	e.exclude(l)
	if len(s.lanes) > e.few {
		s.busiest = nil // an exclusion slows every read, and most of so many topics get few events
	}
	return l
}

// exclude lets the database skip a lane's topic when it reads the main lane. The database compares each row with each excluded
// topic, so only the last few are excluded. enqueue drops the events of the others.
func (e *Engine) exclude(l *lane) {
	if s := l.Shard; !slices.Contains(s.busiest, l) {
		s.busiest = append(s.busiest, l)
		s.busiest = s.busiest[max(0, len(s.busiest)-e.few):]
	}
}

// holdTopic stops sending to a topic.
func (e *Engine) holdTopic(q *topicQueue, reason string, err error, now time.Time) {
	if !q.isHeld() {
		e.held = append(e.held, q)
	}
	h := q.hold
	if h == nil {
		h = &hold{}
		q.hold = h
	}
	before := *h
	h.reason = reason
	h.probing = false
	if reason != holdPaused {
		h.over = false
	}
	if err != nil {
		h.err = shorten(err.Error())
	}
	h.due = now.Add(backoff.Jittered(h.failures, e.config.MinBackoff, e.config.MaxBackoff))
	h.failures++
	e.setAside(q, h.reason != before.reason || h.err != before.err)
}

// setAside rewinds a held topic's lanes. It removes the topic's waiting events from memory, because other topics need the room.
// Unless the hold has changed, only the lanes that were tried are written again.
func (e *Engine) setAside(q *topicQueue, changed bool) {
	if n := slices.IndexFunc(q.lanes, func(l *lane) bool { return len(l.marks) > 0 }); n > 0 && q.gone {
		q.lanes[0], q.lanes[n] = q.lanes[n], q.lanes[0] // the next probe finds an event in its first lane
	}
	for _, l := range q.lanes {
		if changed || l.tried {
			l.outdate()
		}
		l.rewind()
	}
	for _, s := range e.Shards {
		if !s.leaving && len(s.lanes) < e.few {
			e.ensureLane(s, q)
		}
	}
	q.filter(func(i *Item) bool {
		e.putBack(i)
		return true
	})
	q.gone, q.failures, q.retryAt = false, 0, time.Time{}
	e.passMarks()
}

// TryHeld starts probes for held topics that are due, and ends the holds that are over.
func (e *Engine) TryHeld(now time.Time) {
	if !e.crowded() || !now.Before(e.nextRound) {
		e.startRound(now)
	}
	e.open = slices.DeleteFunc(e.open, func(q *topicQueue) bool {
		behind := slices.ContainsFunc(q.lanes, (*lane).behind)
		if q.hold != nil && q.hold.probing && q.rows == 0 && !behind {
			e.letGo(q) // the probe found no event to send
		}
		q.opened = !q.isHeld() && (behind || q.hold != nil)
		return !q.opened
	})
}

// startRound starts the probes that have been due longest. They share one read.
func (e *Engine) startRound(now time.Time) {
	e.nextRound = now.Add(roundPause)
	var due []*topicQueue
	for _, q := range e.held {
		switch {
		case q.rows > 0:
		case q.hold.over:
			e.letGo(q)
		case q.hold.reason != holdPaused && !now.Before(q.hold.due):
			due = append(due, q)
		}
	}
	if e.crowded() && len(due) > e.atOnce {
		slices.SortFunc(due, func(a, b *topicQueue) int { return a.hold.due.Compare(b.hold.due) })
		due = due[:e.atOnce]
	}
	for _, q := range due {
		q.hold.probing = true
	}
	if len(due) > 0 {
		e.resume(due...)
	}
	e.held = slices.DeleteFunc(e.held, func(q *topicQueue) bool { return !q.isHeld() })
}

// letGo ends the hold on a topic. Its lanes are then read until they have caught up.
func (e *Engine) letGo(q *topicQueue) {
	q.hold = nil
	for _, l := range q.lanes {
		l.outdate()
	}
	e.resume(q)
}

func (e *Engine) resume(queues ...*topicQueue) {
	for _, q := range queues {
		q.retryAt, q.stuckSince = time.Time{}, time.Time{}
		e.openLanes(q)
	}
	e.look(time.Unix(0, 1))
	for key, k := range e.keys { // of any topic: an operator may have sent their events here
		k.elsewhere = false
		e.unblock(key, k)
	}
}

// openLanes lets reads include the topic's lanes, unless the topic is held.
func (e *Engine) openLanes(q *topicQueue) {
	if !q.opened && !q.isHeld() {
		q.opened, e.open = true, append(e.open, q)
	}
}

// nextLanes returns the lanes of topics for the next read. Topics share a read equally. Topics and lanes that do not fit take
// turns, and a turn lasts until the main lanes have waited for them once.
func (e *Engine) nextLanes() (lanes []*lane) {
	limited := e.limit >= 0
	e.lanesTurn = !e.lanesTurn || limited
	topics := 0
	for ; topics < len(e.open) && (limited || len(lanes) < e.atOnce); topics++ {
		q := e.open[topics]
		if q.isHeld() || q.hold != nil && q.rows > 0 { // one read is enough to try a topic with
			continue
		}
		n, most := 0, len(lanes)+max(1, e.atOnce/len(e.open))
		for ; n < len(q.lanes) && (limited || len(lanes) < most); n++ {
			if q.lanes[n].behind() {
				lanes = append(lanes, q.lanes[n])
			}
		}
		if e.lanesTurn {
			q.lanes = slices.Concat(q.lanes[n:], q.lanes[:n])
		}
	}
	if e.lanesTurn {
		e.open = slices.Concat(e.open[topics:], e.open[:topics])
	}
	return lanes
}

// byShard sorts lanes by shard, each shard's main lane first.
func byShard(a, b *lane) int {
	return cmp.Or(cmp.Compare(a.Shard.Token.Shard, b.Shard.Token.Shard), cmp.Compare(a.Topic, b.Topic))
}

// planExclusions sets the topics that the main lanes of a read skip. lanes must be sorted byShard. The topics of the read's other
// lanes are always skipped, because read_late.sql returns an event for one lane only.
func planExclusions(lanes []*lane) {
	var topics []string
	for _, l := range slices.Backward(lanes) {
		if l.Topic != "" {
			topics = append(topics, l.Topic)
			continue
		}
		for _, other := range l.Shard.busiest {
			if !other.merged && !slices.Contains(topics, other.Topic) {
				topics = append(topics, other.Topic)
			}
		}
		l.Shard.excluded, topics = strings.Join(topics, ","), topics[:0]
	}
}

// pauseTopics holds the paused topics and ends the holds of resumed ones.
func (e *Engine) pauseTopics(now time.Time) {
	for topic := range e.paused.Topics {
		if q := e.queue(topic); q.hold == nil || q.hold.reason != holdPaused {
			e.holdTopic(q, holdPaused, nil, now)
		}
	}
	for _, q := range e.held {
		if q.hold.reason == holdPaused {
			q.hold.over = !e.paused.Topics[q.topic]
		}
	}
	e.nextRound = now
	e.TryHeld(now)
}

// HoldStalled holds a topic that prevents reading. When memory is nearly full, it picks the largest topic that is stalled.
//
// The engine cannot know whether other topics are waiting, or whether the broker is down for all. A needless hold costs only the
// pause until the next probe.
func (e *Engine) HoldStalled(now time.Time) {
	if e.room() >= e.config.MaxUnsettled/8 && e.byteRoom() > 0 {
		return
	}
	var most *topicQueue
	for _, q := range e.order {
		if !q.isHeld() && e.stalled(q, now) && (most == nil || q.rows > most.rows) {
			most = q
		}
	}
	if most != nil {
		e.holdTopic(most, HoldStalled, most.failure, now)
	}
}

// stalled looks at single verdicts too, because a publisher that sends one event at a time needs seconds for a batch.
func (e *Engine) stalled(q *topicQueue, now time.Time) bool {
	if q.stuckSince.IsZero() {
		return false
	}
	stuck, silent := now.Sub(q.stuckSince), now.Sub(q.lastHeard(now))
	return stuck > stallAfter || e.answeredAt.After(q.stuckSince) && min(stuck, silent) > overtakenAfter
}
