package inbox

import (
	"context"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/transport"
)

// This file has the loop of one call of Subscribe. The loop claims due events, and starts a goroutine for each, called a worker. The
// worker emits the event, perhaps continues with the key's next events, and sends its last answer back to the loop. The loop then
// ends the claim of a nacked event, and claims again.

// parkedSubscription emits the parked events of one consumer that came from one topic. It decides when its parts act. Each part has
// its own file and its own state. Only keyRuns and slicer start goroutines that handle events.
type parkedSubscription struct {
	*setup

	claimer claimer      // claims due events
	workers workers      // counts how many of them may be handled at once
	keyRuns keyRuns      // emits them
	slicer  slicer       // delivers events in slices instead
	ender   claimEnder   // ends the claims of events that are still parked
	standIn standIn      // knows whether the events are reserved for another process
	orphans orphanSearch // ends the claims of dead processes
	sweeper sweeper      // releases keys that are blocked without a cause
	health  readHealth   // knows whether claims fail

	floor  time.Time // claims skip the events that were due earlier: see subscriber_claim.go
	paused bool      // whether the consumer was paused at the last poll; only for the log
}

// newParkedSubscription connects the parts of a subscription.
func newParkedSubscription(set *setup, consumer transport.Consumer, shared *sharedOutage) *parkedSubscription {
	s := &parkedSubscription{
		setup:   set,
		claimer: claimer{setup: set},
		workers: workers{setup: set, lender: consumer.Workers},
		ender:   claimEnder{setup: set, delays: delays{}},
		orphans: orphanSearch{setup: set},
		sweeper: sweeper{setup: set},
		health:  readHealth{setup: set, shared: shared, interval: set.config.PollInterval},
		floor:   noFloor, // the first claim looks at all due events, however old
	}
	s.standIn = standIn{setup: set, health: &s.health}
	s.slicer = slicer{
		setup: set, taker: consumer.Taker, claimer: &s.claimer, ender: &s.ender, ends: make(chan sliceEnd), keyDepth: transport.MaxSliceEvents,
	}
	s.keyRuns = keyRuns{
		setup: set, working: &s.claimer.working, takesSlices: s.slicer.isUsed(), answers: make(chan answer),
		emitter: emitter{
			setup: set, messages: make(chan *message.Message),
			decoding: decoding{setup: set, decoder: consumer.Decoder, waiting: consumer.Undecoded, noTransaction: consumer.NoTransaction},
		},
	}
	return s
}

// messages returns the channel that Subscribe returns.
func (s *parkedSubscription) messages() chan *message.Message { return s.keyRuns.emitter.messages }

// run emits due events until ctx ends, and then waits for the workers.
func (s *parkedSubscription) run(ctx context.Context) {
	life, endLife := newLifetime(ctx, s.config.CloseTimeout)
	s.life = life
	defer endLife()

	own := source{s.config.Consumer, s.topic}
	shared := s.store.pool.pollers.watch(s.store.schema, own) // one query polls for all subscriptions on this pool
	defer shared.forget(own)
	defer s.health.setFailing(false)
	unregister := s.store.pool.slots.AddReplays(s.config.Consumer) // lets the pool keep a slot for this consumer
	defer unregister()
	stopHeartbeats := sendHeartbeats(s.setup, &s.claimer.working)
	defer stopHeartbeats()
	defer s.drain()

	poll, sweep := time.NewTimer(s.config.PollInterval), time.NewTicker(s.config.SweepInterval)
	defer poll.Stop()
	defer sweep.Stop()

	s.sweep(ctx) // an earlier process may have died after it finished an event, and before it released the key
	s.orphans.findFirstOrphans(ctx)
	shouldClaim := true
	for {
		if shouldClaim && ctx.Err() == nil {
			intervalBefore := s.health.interval
			s.fill(ctx)
			// Move the timer only in or after an outage. Reset drops a tick that is due, so a busy subscription would otherwise never
			// poll, and only a poll finds the events below the floor.
			inOrAfterOutage := s.health.failing || s.health.interval != intervalBefore
			if inOrAfterOutage {
				poll.Reset(s.health.untilPoll(shared))
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-poll.C:
			_ = s.ender.retry(ctx) // each claim's first failure is logged, and the next poll tries again
			shouldClaim = s.poll(ctx, shared, own)
			s.logPause()
			poll.Reset(s.health.untilPoll(shared))
		case <-sweep.C:
			s.sweep(ctx)
			shouldClaim = true
		case <-s.permit.Opened(): // this process may now take the topic's parked events, however long they have been due
			s.floor = noFloor
			shouldClaim = true
		case a := <-s.keyRuns.answers:
			acked := s.endReadyKeyRuns(a)
			// After a nack, the free worker normally waits for the next poll. Under the topic's permit it is the only worker, so all
			// other events would wait too.
			shouldClaim = acked || s.permit.State().Applies
		case end := <-s.slicer.ends:
			s.endSlice(end)
			shouldClaim = true
		}
	}
}

// fill claims a due event for each free worker, and starts the workers' key runs. If the consumer takes slices, fill starts those
// first, and then claims only the events that must come alone.
func (s *parkedSubscription) fill(ctx context.Context) {
	if !s.standIn.mayClaim(ctx) { // the events are reserved for another process, which reads the topic
		return
	}
	takesSlices := s.slicer.isUsed()
	sliceFloor, sliceErr := s.slicer.start(s.floor)

	s.workers.borrow()         // the topic's idle workers can deliver parked events too
	defer s.workers.giveBack() // those that get no event
	free := s.workers.free()
	if free == 0 {
		s.keyRuns.crowded.Store(true)
		if takesSlices { // otherwise this call has run no query, and cannot tell whether an outage has begun or ended
			s.health.note(sliceErr)
		}
		return
	}

	due, err := s.claimer.claim(free, s.floor, takesSlices)
	s.health.note(errors.Join(sliceErr, err))
	s.keyRuns.crowded.Store(due.more)
	s.floor = due.floor
	// Both kinds of claim share the floor. claim.sql does not see the events that are left for slices, and may have passed them.
	if takesSlices {
		s.lowerFloor(sliceFloor)
	}
	for _, first := range due.events {
		s.workers.start()
		s.keyRuns.start(first, due.at)
	}
	caughtUp := s.workers.busy == 0
	if caughtUp {
		// If this process has only stood in for the one that reads the topic, that reader now gets its chance again.
		s.permit.StandIn(false)
	}
}

// poll reports whether a claim may find an event. It asks the query that the subscriptions share, which is cheaper than a claim. If
// that query has no answer, poll returns true, and the claim looks at all due events.
func (s *parkedSubscription) poll(ctx context.Context, shared *poller, own source) bool {
	h, known := hint{}, false
	if !s.health.failing { // during an outage, only a claim can notice its end
		h, known = shared.ask(ctx, s.store, own, s.health.interval)
	}
	if !known {
		s.floor = noFloor
		return true
	}
	anyDue := h.first.Valid
	if anyDue {
		s.lowerFloor(h.first.Time)
	}
	// Orphans are the claims of a process that sends no heartbeat. Ending them makes their events due.
	endedOrphans := s.orphans.shouldSearch(h.silence.Time, s.health.interval) && s.orphans.endOrphans(ctx)
	return endedOrphans || anyDue || s.keyRuns.crowded.Load()
}

// endReadyKeyRuns ends the key's run that has sent the answer a. It also ends every other run whose answer is ready, so that one claim
// can serve all their workers. It reports whether one of the answers was an ack. A claim is then worthwhile, because the key's next
// event may have become due.
func (s *parkedSubscription) endReadyKeyRuns(a answer) (acked bool) {
	for {
		s.endKeyRun(a)
		acked = acked || a.acked
		select {
		case a = <-s.keyRuns.answers:
		default:
			return acked
		}
	}
}

// endKeyRun frees a worker after its last answer.
func (s *parkedSubscription) endKeyRun(a answer) {
	s.claimer.working.remove(a.id)
	s.workers.end()
	s.lowerFloor(a.since) // the next claim must see the events that this run has made due
	s.ender.afterKeyRun(a)
}

func (s *parkedSubscription) endSlice(end sliceEnd) {
	s.lowerFloor(end.since) // the next claim must see the events that this slice has made due
	s.slicer.end(end)
}

// drain waits for all workers and slices, and ends the claims that are left.
func (s *parkedSubscription) drain() {
	for s.workers.busy > 0 {
		s.endKeyRun(<-s.keyRuns.answers)
	}
	for s.slicer.open > 0 {
		s.endSlice(<-s.slicer.ends)
	}
	s.ender.endLast()
}

func (s *parkedSubscription) sweep(ctx context.Context) { s.sweeper.sweep(ctx, s.health.failing) }

func (s *parkedSubscription) lowerFloor(to time.Time) {
	if to.Before(s.floor) {
		s.floor = to
	}
}

// logPause logs when an operator has paused or resumed the consumer.
func (s *parkedSubscription) logPause() {
	was := s.paused
	s.paused = s.consumerPaused()
	switch {
	case s.paused && !was:
		s.logger.Info("Consumer is paused; its events wait", watermill.LogFields{"topic": s.topic})
	case was && !s.paused:
		s.logger.Info("Consumer is resumed", watermill.LogFields{"topic": s.topic})
	}
}
