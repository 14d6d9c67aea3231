package router

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/transport"
)

// Health returns an error unless the consumer's handlers are subscribed. It does not block. It decides readiness, so it ignores faults
// of the broker and of the user's chain.
func (s *subscriber) Health() error { return s.router.subscriptionsHealth(s.consumer.name, false) }

func (r *Router) subscriptionsHealth(consumer string, withFlow bool) error {
	r.mu.Lock()
	subscriptions := maps.Clone(r.userSubscriptions[consumer])
	maps.DeleteFunc(subscriptions, func(_ string, sub *userSubscription) bool { return r.isRetired(sub) })
	awaited := r.openSubscriber(consumer) != nil || !r.anySubscriptionRuns()
	r.mu.Unlock()
	if len(subscriptions) == 0 && awaited {
		return fmt.Errorf("consumer %s: no handler has subscribed: run your router, and wait until it is running", consumer)
	}
	var errs []error
	for _, topic := range slices.Sorted(maps.Keys(subscriptions)) {
		if sub := subscriptions[topic]; sub.hasEnded() {
			errs = append(errs, fmt.Errorf("consumer %s: its subscription to %s has ended: check that your router and its handler still run, "+
				"or close the subscriber of a handler that you have stopped", consumer, topic))
		} else if err := sub.flowHealth(); withFlow && err != nil {
			errs = append(errs, fmt.Errorf("consumer %s: %w", consumer, err))
		}
	}
	return errors.Join(errs...)
}

// flowHealth says why a running subscription's events wait: because of the broker, or of a mistake in the user's chain.
func (sub *userSubscription) flowHealth() error {
	err := transport.HealthOf(sub.broker)
	if withTx := sub.withTx.Load(); withTx != nil {
		err = errors.Join(err, withTx.Health())
	}
	return err
}

// watchedSubscriptions returns the declared subscriptions that count for Health. The caller holds mu.
func (r *Router) watchedSubscriptions() []roster.Entry {
	return slices.DeleteFunc(slices.Clone(r.declared), func(s roster.Entry) bool {
		sub := r.userSubscriptions[s.Consumer][s.Topic]
		return sub != nil && r.isRetired(sub)
	})
}

// parkedWaitForPermit reports whether a subscription's parked events are another process's, or wait behind new events.
func (r *Router) parkedWaitForPermit(s roster.Entry) bool {
	r.mu.Lock()
	sub := r.userSubscriptions[s.Consumer][s.Topic]
	r.mu.Unlock()
	if sub == nil {
		return false
	}
	state := sub.permit.State()
	return state.Away && !state.StandsIn || state.Yields
}

// isRetired reports whether the user has ended the subscription on purpose. A router that closes also closes each of its subscribers, so that is
// only certain while another subscription runs. The caller holds mu.
func (r *Router) isRetired(sub *userSubscription) bool {
	return sub.of.closed && r.anySubscriptionRuns()
}

// anySubscriptionRuns needs mu.
func (r *Router) anySubscriptionRuns() bool {
	return slices.ContainsFunc(r.subscribers, func(s *subscriber) bool {
		return slices.ContainsFunc(s.subscriptions, func(sub *userSubscription) bool { return !sub.hasEnded() })
	})
}
