package inbox

// This file has the loop of one call of Subscribe. The loop claims due events (subscriber_claim.go), and starts a goroutine for
// each, called a worker. The worker emits the event (subscriber_emit.go), perhaps continues with the key's next events
// (subscriber_turn.go), and sends its last answer back to the loop. The loop then ends the claim of a nacked event
// (subscriber_claim_end.go), and claims again.

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
)

// maxOutagePause is the longest pause between two queries during an outage.
const maxOutagePause = 8 * time.Second

var parkedUnreadable = outage.Lines{
	Begins: "Parked events cannot be read; trying again",
	Lasts:  "Parked events still cannot be read",
	Ends:   "Parked events can be read again",
}

// parkedSubscription emits the parked events of one consumer that came from one topic. Only the goroutine of run changes its
// fields, so they need no lock. The exceptions are working and the logs of decoding, which the workers also write.
type parkedSubscription struct {
	store    *Store
	config   SubscriberConfig
	logger   watermill.LoggerAdapter
	topic    string
	messages chan *message.Message // the channel that Subscribe returns
	process  *roster.Process       // this process's entry among the consumer's live processes; may be nil

	// statements is the context for claiming events and ending claims. It outlives the context of Subscribe by a little more than
	// CloseTimeout, so that a shutdown can still end its claims.
	statements context.Context //nolint:containedctx // it lives as long as the subscription

	// These fields describe the events in progress.
	activeTurns int                // the number of busy workers
	answers     chan answer        // each worker sends one answer, at the end of its turn
	working     working            // the ids of the events that workers and slices have
	workers     *transport.Workers // lends the topic's idle workers; may be nil
	borrowed    int                // how many of those the subscription has borrowed
	crowded     atomic.Bool        // more events may be due than there are workers

	sweeps outage.Log // limits the lines about a failed sweep

	// These fields decide when events are claimed, and which.
	interval    time.Duration // the time between two polls; it grows during an outage
	failing     bool          // the last claim has failed; noteOutage sets it, and changes interval
	floor       time.Time     // claims skip events that were due earlier, and so the dead index entries of finished ones
	delays      delays        // the pauses of nacked events
	claimsToEnd []claimEnd    // an outage has kept these claims from ending
	paused      bool          // whether the consumer was paused at the last poll; only for the log

	// Each of these parts is explained in its own file.
	orphans  orphanSearch // ends the claims of dead processes
	slicer                // delivers events in slices
	standIn               // has permit, which may reserve the topic's parked events for another process
	decoding              // decodes records that were stored raw
}

// run emits due events until ctx ends, and then waits for the workers.
func (s *parkedSubscription) run(ctx context.Context) {
	// handling is the context of the messages. It outlives ctx, because a router cancels ctx as soon as it starts to close, and
	// running handlers must still be able to finish. cutOff cancels it when they take too long.
	lasting := context.WithoutCancel(ctx)
	lasting = event.ContextWithStopping(lasting, ctx.Done()) // handlers can still see that a shutdown has begun
	handling, cutOff := context.WithCancel(lasting)
	defer cutOff()
	own := source{s.config.Consumer, s.topic}
	shared := s.store.pool.watch(s.store.schema, own) // one query polls for all subscriptions on this pool
	defer shared.forget(own)
	defer s.setFailing(false)                                      // a subscription that has ended must not count as failing
	unregister := s.store.pool.slots.AddReplays(s.config.Consumer) // lets the pool keep a slot for this consumer
	defer unregister()
	statements, endStatements := postgres.Outlast(ctx, s.config.CloseTimeout+postgres.LastWords)
	defer endStatements()
	s.statements = statements
	stopHeartbeats := s.sendHeartbeats()
	defer stopHeartbeats()
	defer s.drain(ctx)
	poll, sweep := time.NewTimer(s.config.PollInterval), time.NewTicker(s.config.SweepInterval)
	defer poll.Stop()
	defer sweep.Stop()
	s.sweep(ctx) // an earlier process may have died after it finished an event, and before it released the key
	s.findFirstOrphans(ctx)
	shouldClaim := true
	for {
		if shouldClaim && ctx.Err() == nil {
			intervalBefore := s.interval
			s.fill(ctx, handling, cutOff) // claims events and starts workers; its result sets s.failing and s.interval
			// Move the timer only in or after an outage. Reset drops a tick that is due, so a busy subscription would otherwise never
			// poll, and only a poll finds the events below the floor.
			inOrAfterOutage := s.failing || s.interval != intervalBefore
			if inOrAfterOutage {
				poll.Reset(s.untilPoll(shared))
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-poll.C:
			_ = s.retryClaimEnds(ctx) // each claim's first failure is logged, and the next poll tries again
			shouldClaim = s.poll(ctx, shared, own)
			s.logPause()
			poll.Reset(s.untilPoll(shared))
		case <-sweep.C:
			s.sweep(ctx)
			shouldClaim = true
		case <-s.permit.Opened(): // this process may now take the topic's parked events, however long they have been due
			s.floor = noFloor
			shouldClaim = true
		case a := <-s.answers:
			acked := s.endReadyTurns(ctx, a)
			// After a nack, the free worker normally waits for the next poll. Under the topic's permit it is the only worker, so all
			// other events would wait too.
			shouldClaim = acked || s.permit.State().Applies
		case end := <-s.sliceEnds:
			s.endSlice(end)
			shouldClaim = true
		}
	}
}

// drain waits for all workers and slices, and ends the claims that are left.
func (s *parkedSubscription) drain(ctx context.Context) {
	for s.activeTurns > 0 {
		s.endTurn(ctx, <-s.answers)
	}
	for s.openSlices > 0 {
		s.endSlice(<-s.sliceEnds)
	}
	s.endLastClaims()
}

// poll reports whether a claim may find an event. It asks the query that the subscriptions share, which is cheaper than a claim. If
// that query has no answer, poll returns true, and the claim looks at all due events.
func (s *parkedSubscription) poll(ctx context.Context, shared *poller, own source) bool {
	h, known := hint{}, false
	if !s.failing { // during an outage, only a claim can notice its end
		h, known = shared.ask(ctx, s.store, own, s.interval)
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
	endedOrphans := s.orphans.shouldSearch(h.silence.Time, s.interval) && s.endOrphans(ctx)
	return endedOrphans || anyDue || s.crowded.Load()
}

// endReadyTurns ends the turn that has sent the answer a. It also ends every other turn whose answer is ready, so that one claim
// can serve all their workers. It reports whether one of the answers was an ack. A claim is then worthwhile, because the key's next
// event may have become due.
func (s *parkedSubscription) endReadyTurns(ctx context.Context, a answer) (acked bool) {
	for {
		s.endTurn(ctx, a)
		acked = acked || a.acked
		select {
		case a = <-s.answers:
		default:
			return acked
		}
	}
}

// consumerPaused reports whether an operator has paused the consumer, as far as this process knows. It runs no query.
func (s *parkedSubscription) consumerPaused() bool {
	return pause.Of(s.store.db, s.store.schema).Has(s.config.Consumer)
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

// untilPoll returns the time until the next poll. Normally all subscriptions poll at the same moments, to share a query. During an
// outage, each waits for its own whole interval.
func (s *parkedSubscription) untilPoll(shared *poller) time.Duration {
	if s.failing {
		return s.interval
	}
	return s.interval - time.Since(shared.lastPoll(s.interval))
}

// endTurn frees a worker after its last answer. It ends the claim of a nacked event, which is then due again after a pause. During
// a shutdown it sets no pause, so another replica can take the event at once.
func (s *parkedSubscription) endTurn(ctx context.Context, a answer) {
	s.activeTurns--
	s.working.remove(a.id)
	s.returnWorkers()
	s.lowerFloor(a.since)          // the next claim must see the events that this turn has made due
	if f := a.follower; f != nil { // the key's next event was claimed for this worker, but not emitted
		s.endClaim(claimEnd{id: f.EventID, number: f.Claim, logged: logkeys.Consumed(s.config.Consumer, s.topic, f.EventID, nil)})
	}
	if !a.nacked {
		delete(s.delays, a.id)
		return
	}
	var delay time.Duration
	if ctx.Err() == nil {
		doubled := s.delays.extend(a.id, s.config.PollInterval, time.Now())
		delay = max(doubled, a.wait) // a decoder may have asked for a longer wait
	}
	s.endClaim(claimEnd{id: a.id, number: a.claim, delay: delay, logged: a.logged})
}

// sweep releases the keys that are blocked although they have no parked event, and logs the result.
func (s *parkedSubscription) sweep(ctx context.Context) {
	stranded, err := s.store.sweep(ctx, s.config.Consumer, s.topic)
	// A released key is no error. The transaction that has finished its parked event may just have been about to release it.
	if stranded > 0 {
		s.logger.Info("Blocked events are released, because their key has no parked event", watermill.LogFields{"topic": s.topic, "keys": stranded})
	}
	claimsLogIt := s.failing || postgres.Unreachable(err)
	if ctx.Err() == nil && !claimsLogIt {
		s.sweeps.Note(s.logger.With(watermill.LogFields{"topic": s.topic}), sweepsFail, err)
	}
}

var sweepsFail = outage.Lines{
	Begins: "Cannot search for events that are blocked without a cause; trying again",
	Lasts:  "The search for events that are blocked without a cause still fails",
	Ends:   "The search for events that are blocked without a cause works again",
}

// setFailing notes whether this subscription's claims fail, and keeps the Store's count of such subscriptions up to date.
func (s *parkedSubscription) setFailing(failing bool) {
	switch {
	case failing && !s.failing:
		s.store.failing.Add(1)
	case !failing && s.failing:
		s.store.failing.Add(-1)
	}
	s.failing = failing
}

// noteOutage gets the result of a claim. It logs an outage, and doubles the time between two polls while the outage lasts.
func (s *parkedSubscription) noteOutage(err error) {
	s.setFailing(err != nil)
	// All subscriptions of a Subscriber log one outage together. It is over only when none of them fails any more.
	if err != nil || s.store.failing.Load() == 0 {
		s.store.outage.Note(s.logger, parkedUnreadable, err)
	}
	if !s.failing {
		s.interval = s.config.PollInterval
		return
	}
	doubled := min(2*s.interval, maxOutagePause)
	s.interval = max(doubled, s.config.PollInterval) // PollInterval may be above maxOutagePause
	if s.config.OnUnreadable != nil {
		guard.Hook(s.logger, "OnUnreadable", logkeys.Event{Consumer: s.config.Consumer, Topic: s.topic}, func() { s.config.OnUnreadable(err) })
	}
}
