package inbox

// A claim is long enough for an event's attempts, but not for an unlimited wait before them. If it expired during such a wait,
// another process would deliver the event too. So this file renews the claim while its event waits, for example for a slot.

import (
	"context"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

// keepClaim renews the claim of a parked event until stop is called. budget is the time that the effect may take. After stop,
// the claim has that time left, if it is long enough at all. keepClaim does nothing for an event that no Subscriber has emitted.
//
// It renews whenever half of the claim's spare time has passed. For example, a claim of 150 s has 120 s to spare beyond a budget of
// 30 s. So it is renewed every 60 s, and at least 90 s always remain.
func (s *Store) keepClaim(ctx context.Context, e *Event, budget time.Duration) (stop func()) {
	m := markOf(ctx, *e) // the Subscriber's note on the claim: its length, and when it was last renewed
	if m == nil {
		return func() {}
	}
	spare := m.claimLength
	if budget < spare { // otherwise no renewal can make the claim long enough, and it is only kept alive
		spare -= budget
	}
	untilRenewal := func() time.Duration { return spare/2 - m.age() }
	renew := func() {
		m.renewed.Store(new(time.Now())) // also if the statement fails, so that an outage causes no busy loop
		err := s.setClaimEnd(ctx, e.Consumer, claimEnd{id: e.ID, number: e.Claim, delay: m.claimLength})
		if err != nil && ctx.Err() == nil {
			s.logger.Info("Cannot renew the claim of a parked event", e.logFields().Add(watermill.LogFields{"error": err.Error()}))
		}
	}
	waiting, cancel := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for backoff.Sleep(waiting, untilRenewal()) == nil && waiting.Err() == nil {
			renew()
		}
	})
	return func() {
		cancel()
		renewing.Wait()
		if untilRenewal() <= 0 { // the goroutine was stopped before it could make a renewal that was due
			renew()
		}
	}
}
