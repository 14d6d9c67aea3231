package inbox

// When a key has a long backlog, a separate claim for each of its events would be slow. So the transaction of a parked event also
// claims the key's next event, its follower (once_parked.go), and the same worker continues with it. A follower then needs no more
// round trips than an event from the topic. The events that a worker delivers in this way are a key's run.

import (
	"database/sql"
	"sync/atomic"
	"time"
)

const (
	// keyRunTime is the longest time of a key's run. Within a run, take.sql searches for the follower only behind the previous event, to
	// skip the dead index entries of finished events. That search misses an event that an operator replays into an earlier place. Such
	// an event waits for the next run, together with all events that arrive after it, and keyRunTime keeps that wait short.
	keyRunTime = time.Second
	// keyRunEvents is the most events of a key's run while other due events wait for a worker. Otherwise a key with a long backlog would
	// delay them.
	keyRunEvents = 16
)

// keyRuns starts the key runs of one subscription, each on a goroutine of its own.
type keyRuns struct {
	*setup
	emitter     emitter
	working     *working // the subscription's claims leave these events out
	takesSlices bool     // the consumer's handler takes several events in one call

	answers chan answer // each run sends its last answer to the subscription's loop
	crowded atomic.Bool // the loop sets it while more events may be due than there are workers
}

// start starts the key's run that begins with an event. claimedAt is when it was claimed, by the database's clock.
func (s *keyRuns) start(first claimed, claimedAt time.Time) {
	s.working.add(first.id)
	go func() {
		a := s.run(first, claimedAt)
		a.since = claimedAt
		s.answers <- a
	}()
}

// run emits an event and then its followers, and returns the answer to the last message.
func (s *keyRuns) run(e claimed, claimedAt time.Time) answer {
	began := time.Now()
	for n := 1; ; n++ {
		if s.mayClaimFollower(n, began) {
			e.mark.followerClaim = s.config.ClaimTime
		}
		e.mark.keyRunBegan = sql.NullTime{Time: claimedAt, Valid: n > 1}
		a := s.emitter.emit(e)
		follower, committed := e.mark.end()
		if follower == nil {
			return a
		}
		next, err := follower.message(s.setup)
		usable := err == nil && committed // the error can be dropped, because the follower's next claim meets and reports it
		if !usable || s.consumerPaused() {
			a.follower = follower // the subscription's loop ends its claim
			return a
		}
		s.working.add(next.id)
		s.working.remove(e.id)
		e = next
	}
}

// mayClaimFollower reports whether a key's run that began at the given time may continue after its nth event.
func (s *keyRuns) mayClaimFollower(n int, began time.Time) bool {
	if s.takesSlices { // the followers should come in a slice, which takes only events that were never claimed
		return false
	}
	hasTime := time.Since(began) < keyRunTime
	othersWait := s.crowded.Load()
	delaysOthers := n >= keyRunEvents && othersWait
	return hasTime && !delaysOthers
}
