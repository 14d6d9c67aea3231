package handlers

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery/route"
)

// Listener gives one type of event to a function in every replica, for example to refresh a cache or a live page. Pass it to
// Listen of a pipeline.Pipeline or a millracetest.Kit. Event.Listen returns one. A Listener without a Type gets all events of its topic.
//
// A listener gets the events from its start on, in order for each key. It has no inbox, transaction or consumer group, so it leaves
// nothing behind, and retention does not wait for it. It can get an event twice, and misses the events of the time when its process
// does not run. Its error or panic is logged, and the event is not delivered again. Use a consumer for work that must not be lost.
//
// A listener runs concurrently for different keys, so guard the memory that it changes.
type Listener Route

// Listen returns the listener that calls handle for each event of this type, with the payload in its current version. Events of
// different keys arrive at the same time, so handle must be safe for concurrent use. Its context ends at a shutdown, and works with
// EventFromContext.
func (e Event[T]) Listen(handle func(ctx context.Context, value T) error) Listener {
	listener := route.Declaration{Invalid: e.Validate()}
	if handle != nil {
		listener.Own = func(msg *message.Message) error {
			if err := undecodable(msg.Context()); err != nil {
				return err
			}
			value, err := e.decode(msg)
			if err != nil {
				return err
			}
			return handle(withMessage(msg.Context(), msg), value)
		}
	}
	return Listener(declare(e.Topic, e.Type, listener))
}
