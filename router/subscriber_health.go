package router

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/transport"
)

// Health returns an error unless the consumer's handlers are subscribed. It does not block. It decides readiness, so it ignores the broker.
func (s *subscriber) Health() error { return s.router.feedsHealth(s.consumer.name, false) }

func (r *Router) feedsHealth(consumer string, withBroker bool) error {
	r.mu.Lock()
	feeds := maps.Clone(r.feeds[consumer])
	maps.DeleteFunc(feeds, func(_ string, f *feed) bool { return r.isRetired(f) })
	awaited := r.openSubscriber(consumer) != nil || !r.anyFeedRuns()
	r.mu.Unlock()
	if len(feeds) == 0 && awaited {
		return fmt.Errorf("consumer %s: no handler has subscribed: run your router, and wait until it is running", consumer)
	}
	var errs []error
	for _, topic := range slices.Sorted(maps.Keys(feeds)) {
		if f := feeds[topic]; f.hasEnded() {
			errs = append(errs, fmt.Errorf("consumer %s: its subscription to %s has ended: check that your router and its handler still run, "+
				"or close the subscriber of a handler that you have stopped", consumer, topic))
		} else if err := transport.HealthOf(f.broker); withBroker && err != nil {
			errs = append(errs, fmt.Errorf("consumer %s: %w", consumer, err))
		}
	}
	return errors.Join(errs...)
}

// watchedSubscriptions returns the declared subscriptions that count for Health. The caller holds mu.
func (r *Router) watchedSubscriptions() []roster.Subscription {
	return slices.DeleteFunc(slices.Clone(r.declared), func(s roster.Subscription) bool {
		f := r.feeds[s.Consumer][s.Topic]
		return f != nil && r.isRetired(f)
	})
}

// parkedWaitForTurn reports whether a subscription's parked events are another process's, or wait behind new events.
func (r *Router) parkedWaitForTurn(s roster.Subscription) bool {
	r.mu.Lock()
	f := r.feeds[s.Consumer][s.Topic]
	r.mu.Unlock()
	if f == nil {
		return false
	}
	state := f.turn.State()
	return state.Away && !state.StandsIn || state.Yields
}

// isRetired reports whether the user has ended the feed on purpose. A router that closes also closes each of its subscribers, so that is
// only certain while another feed runs. The caller holds mu.
func (r *Router) isRetired(f *feed) bool { return f.of.closed && r.anyFeedRuns() }

// anyFeedRuns needs mu.
func (r *Router) anyFeedRuns() bool {
	return slices.ContainsFunc(r.subscribers, func(s *subscriber) bool {
		return slices.ContainsFunc(s.feeds, func(f *feed) bool { return !f.hasEnded() })
	})
}
