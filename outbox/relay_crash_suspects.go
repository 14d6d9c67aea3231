package outbox

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

// harmlessAfter is how long a relay must survive an event that it sends alone. The database cannot tell a crash from a deploy's
// SIGKILL, so only a death within this time counts against the event.
const harmlessAfter = 2 * time.Second

// SetBrokerCheck sets a function that waits until the broker has answered for a topic, for Millrace's own packages. The relay
// calls it before it suspects an event of crashing relays. Call SetBrokerCheck before Subscribe or RunOnce.
func (s *Subscriber) SetBrokerCheck(check func(ctx context.Context, topic string) error) {
	s.brokerCheck = check
}

// logGuard tells the operator why the relay is slow while the crash guard acts, and when that ends.
func (s *session) logGuard(b *engine.Batch) {
	switch {
	case b.Alone && !s.alone:
		s.sub.logger.Info("Several relays in a row died with unsent events: sending one event at a time, to find one that crashes relays", nil)
	case !b.Alone && s.alone:
		s.sub.logger.Info("The search for an event that crashes relays has ended: sending in batches again", nil)
	}
	s.alone = b.Alone
}

// suspect records that the batch's only event is about to be sent. If it cannot, it reports a failure for the event. Call survived
// when the batch has ended. The record is cleared then, after harmlessAfter, or when the relay is told to stop, whichever is first.
func (s *session) suspect(b *engine.Batch) (survived func()) {
	if err := s.awaitBroker(b.Topic); err != nil {
		b.Report(0, event.Receipt{}, err)
		return func() {}
	}
	token, position := b.Items[0].Shard.Token, b.Items[0].Position
	ctx, cancel := context.WithTimeout(s.keeper.lease, finalBound)
	defer cancel()
	if err := s.parker.PutOnRecord(ctx, token, position); err != nil { // only the answer may be lost, so the record is still cleared
		b.Report(0, event.Receipt{}, fmt.Errorf("%w: %w", event.ErrNotAttempted, err))
	}
	ended, cleared := make(chan struct{}), make(chan struct{})
	s.async(func(ctx context.Context) func() {
		defer close(cleared)
		select {
		case <-ended:
		case <-s.closing:
		case <-time.After(harmlessAfter):
		}
		err := s.parker.ClearRecord(ctx, token, position)
		return func() { s.failed(err) }
	})
	return func() {
		close(ended)
		<-cleared
	}
}

// awaitBroker waits until the broker has answered, so that restarts during an outage count against no event.
func (s *session) awaitBroker(topic string) error {
	if s.sub.brokerCheck == nil {
		return nil
	}
	ctx, cancel := context.WithCancel(s.keeper.lease)
	defer cancel()
	s.work.Go(func() {
		defer cancel()
		select {
		case <-s.closing:
		case <-s.abandon:
		case <-ctx.Done():
		}
	})
	err := guard.Call(s.sub.logger, "the publisher's Partitions", func() error { return s.sub.brokerCheck(ctx, topic) })
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w: %w", event.ErrNotAttempted, err)
	}
	return err
}

// revive gives events that were quarantined for crashes another attempt.
func (s *session) revive(shards []*engine.Shard) {
	s.parkWork(s.engine.NotRevived, func(ctx context.Context) (func(), error) {
		revived, next, err := s.parker.Revive(ctx, shards)
		return func() {
			for _, r := range revived {
				s.sub.logger.Info("An event that was quarantined for crashes is tried again", watermill.LogFields{"event_id": r.EventID, "shard": r.Shard})
			}
			s.engine.Revived(revived, next, time.Now())
		}, err
	})
}
