package transactional

// A consumer may name its types. Events of other types then never reach the user's router, whatever chain it has. A delivery.Consumer in
// front of the router skips them.

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery"
)

// skipper skips the events that a consumer does not want. It is safe for concurrent use.
type skipper struct {
	routes   *delivery.Routes
	core     *delivery.Consumer
	identify message.HandlerFunc // may give a message its event_id and its type
}

// Skip makes the subscription skip each event for whose type routes has no route. Call it before the first Emit.
//
// handler is routes.Handle inside the consumer's own middleware, which sees skipped events as it does under Consume. outer gives a
// message its event_id and its type, and may be nil.
func (s *Subscription) Skip(routes *delivery.Routes, handler message.HandlerFunc, outer message.HandlerMiddleware, keyQueues bool) error {
	config := s.config
	config.Routes, config.KeyQueues, config.Rules = routes, keyQueues, rules()
	core, err := delivery.NewConsumer(config, handler, routes.IsWrappedIn(handler))
	s.skipper = &skipper{routes: routes, core: core, identify: message.PassthroughHandler}
	if outer != nil {
		s.skipper.identify = outer(s.skipper.identify)
	}
	return err
}

// carry keeps a message for the router behind the earlier skips of its key. Unless the message may carry their rows, carry
// waits for their commit. k may be nil.
func (k *skipper) carry(ctx context.Context, mayCarry bool) (*delivery.CarriedSkips, error) {
	switch {
	case k == nil:
		return nil, nil
	case mayCarry:
		return k.core.CarrySkips(ctx)
	}
	return nil, delivery.AwaitSkips(ctx)
}

// take skips the message's event, unless the router must get it. An error means that the message must be delivered again.
func (k *skipper) take(msg *message.Message, consumer string) (forRouter bool, err error) {
	look := delivery.New(msg.CopyWithContext()) // the router's middleware must get a wanted message as it arrived
	if _, err := k.identify(look.Message); err != nil {
		return false, err
	}
	look.Identify(consumer)
	if !k.routes.Skips(&look) {
		return true, nil
	}
	msg.UUID, msg.Metadata, msg.Payload = look.Message.UUID, look.Message.Metadata, look.Message.Payload
	d := delivery.New(msg) // only the subscriber's own message can step aside
	err = k.core.Run(&d)
	return d.IsWanted(), err
}
