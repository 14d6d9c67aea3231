package inbox

import (
	"context"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

// keepClaim renews the claim of a parked event while it waits for a slot, because a claim only has the time for the attempts. After
// stop, the claim outlasts an effect that takes due. keepClaim does nothing for an event that no Subscriber has emitted.
func (s *Store) keepClaim(ctx context.Context, e *Event, due time.Duration) (stop func()) {
	m := markOf(ctx, *e)
	if m == nil {
		return func() {}
	}
	spare := m.length
	if due < spare {
		spare -= due
	}
	untilRenewal := func() time.Duration { return spare/2 - m.age() }
	renew := func() {
		m.renewed.Store(new(time.Now()))
		if err := s.setClaimEnd(ctx, e.Consumer, claimEnd{id: e.ID, number: e.Claim, delay: m.length}); err != nil && ctx.Err() == nil {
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
		if untilRenewal() <= 0 {
			renew()
		}
	}
}

// age returns the time since the claim was made, or since the last try to renew it.
func (m *replayMark) age() time.Duration { return time.Since(*m.renewed.Load()) }
