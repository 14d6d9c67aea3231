package delivery

// The core does not know how a message has reached it. A caller chooses Rules for its Consumer, and may give each Delivery a Way. This
// file has both.

import (
	"context"
	"database/sql"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/inbox"
)

// Rules are the points in which consumers differ in how they settle an event. Each is off by default.
type Rules struct {
	// LogsEachParking logs every event that is parked for the first time. Otherwise a flood of them gets only some lines.
	LogsEachParking bool
	// DayEndsWaits lets the default time for retries, a day, also end the rounds of event.RetryAfter.
	DayEndsWaits bool
	// KeylessOvertake lets events without a key pass a parked one, even if the handler gets one event at a time.
	KeylessOvertake bool
	// AwaitsReplays makes an event wait in its partition while a replay blocks its key. Otherwise it is stored behind the replayed event.
	AwaitsReplays bool
	// KeepsEveryUUID stores the UUID of a failed event whenever its row has another id.
	KeepsEveryUUID bool
	// AwaitsSkips makes an event wait for the commit of its key's earlier skips. Otherwise its transaction may carry their rows.
	AwaitsSkips bool
}

// Way lets a caller take part in a delivery, at four points. Embed Direct, and replace the methods that must differ.
type Way interface {
	// Attempt makes one attempt of a Consumer.
	Attempt(d *Delivery, effect *Effect) (Result, error)
	// Transact runs work in the transaction of the event's inbox row.
	Transact(ctx context.Context, d *Delivery, batch *inbox.Batch, e inbox.Event, work Work) (inbox.Outcome, error)
	// BeforeHandler may change the message that the handler gets in that transaction.
	BeforeHandler(msg *message.Message)
	// Stored announces that the settler has stored the event as parked, blocked or dead.
	Stored(d *Delivery, settler *Settler, as inbox.Disposition)
}

// Work runs in the transaction of an event's inbox row. As a function, it would cost an allocation for each attempt.
type Work interface {
	Run(ctx context.Context, tx *sql.Tx) error
}

// Direct is the Way that adds nothing.
type Direct struct{}

// Attempt runs the handler in its transaction.
func (Direct) Attempt(d *Delivery, effect *Effect) (Result, error) { return effect.Apply(d) }

// Transact lets the inbox run work.
func (Direct) Transact(ctx context.Context, _ *Delivery, batch *inbox.Batch, e inbox.Event, work Work) (inbox.Outcome, error) {
	return batch.Once(ctx, e, work.Run)
}

// BeforeHandler does nothing.
func (Direct) BeforeHandler(*message.Message) {}

// Stored calls the settler's hook.
func (Direct) Stored(d *Delivery, settler *Settler, as inbox.Disposition) {
	settler.CallOnDisposed(d, as)
}
