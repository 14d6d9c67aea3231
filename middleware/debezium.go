package middleware

import (
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/format/outboxrouter"
)

var errDebeziumTooLate = fmt.Errorf("middleware: %w: %w: move IDFromDebezium before DeadLetter, Dedup or the pipeline's Middleware, to the start of AddMiddleware",
	inbox.ErrInfrastructure, ErrOrder)

// IDFromDebezium reads the records that Debezium's outbox router makes of another service's table, so that an event that was sent
// twice takes effect once. Add it before all other middleware of this package, or set handlers.ConsumerConfig.DebeziumRouter.
// Records of Millrace's own outbox do not need it. It changes only messages with the header "id" and no event_id of their own.
//
//   - event_id is the header "id". A numeric id gets the topic in front, as in "outbox.event.order:17", because other tables use the
//     same numbers.
//   - event_type is the header "eventType" or "type". Without these, it is the field of that name beside a field "payload". The router
//     sends no type unless its table.fields.additional.placement names one, as "type:header:eventType" does.
//   - partition_key is the record's key.
//   - The payload is that of the row, without the schema and the quotes of Kafka Connect's JsonConverter.
//
// Adding IDFromDebezium to an existing consumer changes the ids of its events, so the inbox does not recognise the records that were
// handled before. Add it while the consumer has nothing left to read, and do not read the earlier records again.
func IDFromDebezium(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()
		if _, afterDedup := event.TxFromContext(ctx); afterDedup {
			return nil, errDebeziumTooLate
		}
		if _, replayed := inbox.ReplayedFromContext(ctx); !replayed {
			d, _ := delivery.Locate(ctx)
			outboxrouter.Describe(msg, d)
		}
		return h(msg)
	}
}
