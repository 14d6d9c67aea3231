package pipeline

import (
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/delivery/listening"
	"github.com/millrace-go/millrace/internal/delivery/route"
)

// Listen adds listeners, which get their events in every replica: see handlers.Listener for what they do not promise. Call it
// before Run.
//
//	err := p.Listen(priceChanged.Listen(cache.Forget))
//
// A listener starts at the first record whose timestamp is not before this call. So fill your cache after Listen, and no later
// change is missed. Health does not check listeners. With a Transport, Listen is refused.
func (p *Pipeline) Listen(listeners ...handlers.Listener) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.stopping.Load():
		return fmt.Errorf("pipeline: %w", ErrClosed)
	case p.Router().IsRunning():
		return errors.New("pipeline: a listener was added after Run: add listeners first")
	}
	topics, err := listening.ByTopic(listeners, func(l handlers.Listener) route.Route {
		return route.Route{Topic: l.Topic, Type: l.Type, Handler: l.Handler}
	}, p.logger)
	if err != nil {
		return fmt.Errorf("pipeline: %w", err)
	}
	subscriber, err := p.broker.listeners()
	if err != nil {
		return fmt.Errorf("pipeline: %w", err)
	}
	for _, topic := range topics {
		topic.AddTo(p.Router(), subscriber) // the router closes the subscriber, which opens nothing before Run
	}
	return nil
}
