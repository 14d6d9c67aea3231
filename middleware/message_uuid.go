package middleware

import (
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/delivery"
)

var errUUIDTooLate = fmt.Errorf("middleware: %w: %w: move IDFromUUID before DeadLetter, Dedup or the pipeline's Middleware, to the start of AddMiddleware",
	inbox.ErrInfrastructure, ErrOrder)

// IDFromUUID makes the message UUID the event_id of each message that has no event_id of its own. Add it before all other
// middleware of this package if a producer uses plain Watermill. A message that was published twice then takes effect once, and so
// does an event that both Watermill's forwarder and the relay have sent.
//
// One UUID on two topics is two events, because a service that passes a message on keeps its UUID. The later one gets a derived event_id.
// The poison message of a handled message is still a duplicate.
//
// The producer must give each event its own UUID. A message whose UUID is empty or not a valid event_id is left as it is. A message of
// kafka.Subscriber also stays as it is if the Unmarshaler makes up a new UUID in each call.
//
// Adding IDFromUUID to an existing consumer changes the ids of its events, so the inbox does not recognise the records that were
// handled before. Add it while the consumer has nothing left to read, and do not read the earlier records again.
func IDFromUUID(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if !delivery.KnownByUUID(msg) {
			return h(msg)
		}
		if _, afterDedup := event.TxFromContext(msg.Context()); afterDedup {
			return nil, errUUIDTooLate
		}
		delivery.TakeUUID(msg)
		produced, err := h(msg)
		if err != nil {
			delivery.ReturnUUID(msg)
		}
		return produced, err
	}
}
