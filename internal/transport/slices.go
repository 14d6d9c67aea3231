package transport

import (
	"context"
	"database/sql"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

const (
	// MaxSliceEvents bounds the length of a slice.
	MaxSliceEvents = 500
	// MaxSliceBytes bounds its size. A larger record is a slice of its own.
	MaxSliceBytes = 4 << 20
	// SlicesAtOnce is how many slices of a subscription are open at the same time. While one waits for the server, the other is prepared.
	SlicesAtOnce = 2
)

// Taker takes the slices of one subscription. The subscriber offers it the records that are ready, several of each key, and
// delivers each record that it leaves as a message. A Taker is safe for concurrent use.
type Taker interface {
	// Limit returns how many records the next slice of a partition may have. It never falls, and must not block.
	Limit(partition int32) int
	// Take sets the Outcome of records, which are of one partition or of the inbox. Each queue is in order, and Take handles no record
	// of it after one that it leaves.
	Take(ctx context.Context, records []Record)
}

// Scripted is the test kit's subscriber. Its test decides which records form a slice, so its slices need no slow start.
type Scripted interface {
	// Around calls the handler of a slice, in that slice's transaction.
	Around(ctx context.Context, tx *sql.Tx, handle Handle) error
	// Busy makes the test wait for a delivery to a user's chain, until done is called.
	Busy() (done func())
	// Attempted gets the result of each effect in a user's chain, and reports whether a successful one must roll back and run again.
	Attempted(eventID string, err error) (rollBack bool)
}

// Handle calls the handler of a slice.
type Handle func(ctx context.Context, tx *sql.Tx) error

// Record is a record that a subscriber offers.
type Record struct {
	Message  *message.Message
	Delivery event.Delivery
	// Queue is equal for the records that must keep their order.
	Queue   int
	Outcome Outcome
	// Row is set if the event has waited in the inbox.
	Row *Row

	// Fetched and Before are those of a KeyPosition. If Fetched is set, Take may set Aside instead of Outcome, and answer Message later.
	Fetched       time.Time
	Before, Aside Aside
}

// Row names an inbox row, and the claim under which it may be changed.
type Row struct {
	EventID string
	Claim   int64
}

// Outcome is what became of an offered record.
type Outcome int

const (
	// Later means that the record is offered again.
	Later Outcome = iota
	// Handled is an ack.
	Handled
	// Alone means that the record is delivered as a message.
	Alone
)
