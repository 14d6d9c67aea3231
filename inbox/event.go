package inbox

import (
	"context"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/consumer/takenuuid"
	engine "github.com/millrace-go/millrace/internal/inbox"
)

// Event is one event as it reached one consumer.
type Event struct {
	// Consumer is the consumer's name, at most 100 bytes. Each consumer handles each event once.
	Consumer string
	// ID is the event's identity within the consumer, usually its event_id.
	ID string
	// Delivery says where the event came from. Topic, Key and Timestamp are always used. Partition and Offset are used only if
	// HasDelivery is set.
	Delivery    event.Delivery
	HasDelivery bool

	// Payload and Headers are stored with a parked event or a dead letter, so that a Subscriber can emit it again.
	Payload []byte
	Headers map[string]string

	// Attempts is how many times the consumer has tried the event so far. The default is 1.
	Attempts int
	// Replayed means that a Subscriber emitted the event, so its row exists and is parked under Claim. The Store changes the row
	// only while that is still true.
	Replayed bool
	Claim    int64
	// Returned is set if the event arrived as a dead-letter record that was put back on the event's topic.
	Returned Returned
}

// Returned describes a dead-letter record that was put back on the topic of its event.
type Returned = struct {
	// RecordID is the record's own event_id. If the inbox has a row under that id, the delivery is a duplicate.
	RecordID string
	// Own means that this consumer wrote the record. If the event is still dead, Once handles it, and Bury gives it up again.
	Own bool
}

// Validate names every field the inbox cannot store.
func (e Event) Validate() error { return e.inner().Validate() }

func (e Event) inner() engine.Event {
	return engine.Event{
		Consumer: e.Consumer, ID: e.ID, Delivery: e.Delivery, HasDelivery: e.HasDelivery, Payload: e.Payload, Headers: e.Headers,
		Attempts: e.Attempts, Replayed: e.Replayed, Claim: e.Claim, Returned: e.Returned,
	}
}

// of is inner for a call whose context may be that of the event's message, where middleware.IDFromUUID may have left its mark.
//
// A handler may also pass its own event to a second inbox. After its ack, that event does not come again for either, so a late success
// must count in both.
func (e Event) of(ctx context.Context) engine.Event {
	inner := e.inner()
	inner.PerTopicID = takenuuid.In(ctx).PerTopicID()
	inner.Terms.Acked = txcontext.AckOf(ctx, e.Consumer, e.ID)
	return inner
}
