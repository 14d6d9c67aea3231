package inbox

// This file ends the claims of events that are still parked, for example after a nack. A claim would also expire by itself, but
// only after ClaimTime, 150 s by default. Until then, no process could deliver the event, and its key would stand still.

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/claim"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/logkeys"
)

// claimEnd says when the claim on an event ends. The event is due again from then on.
type claimEnd struct {
	id     string        // the event's id
	number int64         // the claim's number; if the row has another claim by now, nothing changes
	delay  time.Duration // the time from now until the end; 0 ends the claim at once
	logged logkeys.Event // names the event in the log
}

// claimStays is logged when the last try to end a claim has failed.
const claimStays = "Cannot release a parked event; it waits until its claim expires"

// setClaimEnd moves the end of a claim. That ends the claim early, or renews it.
func (s *Store) setClaimEnd(ctx context.Context, consumer string, c claimEnd) error {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	_, err := postgres.Exec(ctx, s.db, s.SQL(claim.EndSQL), consumer, c.id, c.number, c.delay.Milliseconds())
	return err
}

// claimEnder ends the claims of one subscription, and remembers those that an outage has kept from ending.
type claimEnder struct {
	*setup
	pending []claimEnd
	delays  delays // the pauses of nacked events
}

// afterKeyRun ends the claims that a worker has left with its last answer. A nacked event is due again after a pause. During a
// shutdown it gets no pause, so another replica can take it at once.
func (s *claimEnder) afterKeyRun(a answer) {
	if f := a.follower; f != nil { // the key's next event was claimed for this worker, but not emitted
		s.end(claimEnd{id: f.EventID, number: f.Claim, logged: logkeys.Consumed(s.config.Consumer, s.topic, f.EventID, nil)})
	}
	if !a.nacked {
		delete(s.delays, a.id)
		return
	}
	var delay time.Duration
	if !s.life.stopping() {
		doubled := s.delays.extend(a.id, s.config.PollInterval, time.Now())
		delay = max(doubled, a.wait) // a decoder may have asked for a longer wait
	}
	s.end(claimEnd{id: a.id, number: a.claim, delay: delay, logged: a.logged})
}

// end ends a claim after c.delay. If the statement fails, each later poll tries again. Otherwise a short outage would stop the
// event's key for the whole ClaimTime.
func (s *claimEnder) end(c claimEnd) {
	if err := s.store.setClaimEnd(s.life.statements, s.config.Consumer, c); err != nil {
		s.logger.With(c.logged.Fields()).Info("Cannot release a parked event; trying again", watermill.LogFields{"error": err.Error()})
		s.endLater(c)
	}
}

// endLater leaves a claim to retry.
func (s *claimEnder) endLater(c claimEnd) { s.pending = append(s.pending, c) }

// retry tries again to end the pending claims, whose first statement has failed. It stops at the first failure.
//
// That claim's row may still be locked by a lost connection. So the wait is limited to a second, and the failed claim goes to the
// end of the list, where it delays no other.
func (s *claimEnder) retry(ctx context.Context) error {
	if len(s.pending) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for len(s.pending) > 0 {
		c := s.pending[0]
		s.pending = s.pending[1:]
		if err := s.store.setClaimEnd(ctx, s.config.Consumer, c); err != nil {
			s.pending = append(s.pending, c)
			return err
		}
	}
	return nil
}

// endLast ends the remaining claims at a shutdown, so that other replicas can continue at once. It keeps trying for a while,
// because the database may only be restarting.
func (s *claimEnder) endLast() {
	ctx, cancel := s.life.forStatement()
	defer cancel()
	// Every error is worth another try, until ctx ends.
	err := backoff.Retry(ctx, func() (again bool, err error) { return true, s.retry(ctx) })
	if err != nil {
		for _, c := range s.pending {
			s.logger.With(c.logged.Fields()).Info(claimStays, watermill.LogFields{"error": err.Error()})
		}
	}
}

// maxDelay is the longest delay of an event that is nacked again and again.
const maxDelay = time.Minute

// nackDelay is the latest wait of a nacked event.
type nackDelay struct {
	length time.Duration
	until  time.Time
}

// delays has the delay of each nacked event by id. Replicas do not share it.
type delays map[string]nackDelay

// extend returns the next delay of a nacked event. It begins at shortest and doubles with each nack, up to maxDelay: by default 1
// s, 2 s, 4 s, and so on. extend also forgets the events whose delay ended long ago, because another replica must have handled
// them.
func (p delays) extend(id string, shortest time.Duration, now time.Time) time.Duration {
	doubled := max(2*p[id].length, shortest)
	length := min(doubled, maxDelay)
	p[id] = nackDelay{length: length, until: now.Add(length)}
	for otherID, delayed := range p {
		if now.Sub(delayed.until) > 2*maxDelay {
			delete(p, otherID)
		}
	}
	return length
}
