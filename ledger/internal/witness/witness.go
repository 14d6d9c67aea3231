// Package witness tells a reconciliation what readers outside its database have done with its events.
//
// A run opens each [Witness] once, to learn its readers. It then asks for the states of one page of events after the other. So a
// witness is asked only about the events that the run reads, and it stores nothing.
package witness

import (
	"context"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/roster"
)

// Witness answers for some outside readers during one run. It need not be safe for concurrent use. An error that is [Unreachable]
// makes its readers' states unknown. Any other error interrupts the run.
type Witness interface {
	// Open lists the readers of the topics, which map each name to Kafka's id. then is the Mark of the proof, or the zero value.
	Open(ctx context.Context, topics map[string]string, then Mark) (Account, error)
	// States returns a state for each event: that of an inbox row, Committed, Awaiting, Skipped, Lost, Earlier or Owed.
	States(ctx context.Context, reader Reader, events []Event) ([]string, error)
}

// Unreachable says why a witness gives no answer. Its text is fit for reports and logs.
type Unreachable string

func (u Unreachable) Error() string { return string(u) }

// Account is what a witness says at the start of a run.
type Account struct {
	Readers []Reader
	Retired []Reader // they no longer count, unlike a reader that is merely not listed
	Mark    Mark
	// Changed says that the witness may have lost something that it has said under the earlier Mark.
	Changed bool
	Format  int // of a peer's tables
}

// Reader is an outside reader of one topic.
type Reader struct {
	Name   string     `json:"consumer"` // unique among all consumers and readers
	Topic  string     `json:"topic"`
	Active *time.Time `json:"active,omitempty"` // when it last handled an event; nil = unknown
}

// Mark lets a later run notice that a witness has lost data.
type Mark struct {
	Identity string `json:"identity,omitempty"` // witnesses with the same one are the same
	Seals    []Seal `json:"seals,omitempty"`

	Passages map[string]Passages `json:"passages,omitempty"` // of a Group, by topic
	Owed     []roster.Skipped    `json:"owed,omitempty"`     // of a Peer: skipped events whose type has a route now
}

// OwesMore reports whether a reader has got a route for skipped events, which counted as finished under the earlier mark.
func (m Mark) OwesMore(then Mark) bool {
	return then.Identity != "" && slices.ContainsFunc(m.Owed, func(now roster.Skipped) bool {
		return !slices.ContainsFunc(then.Owed, func(s roster.Skipped) bool {
			return s.Consumer == now.Consumer && s.Topic == now.Topic && s.Type == now.Type
		})
	})
}

// Seal is a recent inbox row. After a restore it is missing, or was written again.
type Seal struct {
	Consumer  string    `json:"consumer"`
	EventID   string    `json:"event_id"`
	CreatedAt time.Time `json:"created_at"`
}

// Event is an event of the outbox, as one reader is asked about it.
type Event struct {
	ID        string     `json:"id"` // as consumers know it
	CreatedAt time.Time  `json:"created_at"`
	SentAt    *time.Time `json:"sent_at"`
	Relay     string     `json:"relay"` // its state at the relay: Published, Expired, Compacted or another
	Partition int32      `json:"partition"`
	Offset    int64      `json:"offset"` // -1 = it has no receipt with an offset
	Before    string     `json:"-"`      // the reader's state in the previous run, unless it had finished
}

// The values of Event.Relay for which Partition and Offset can be trusted.
const (
	Published = "published"
	Expired   = "expired"   // the topic has deleted the record
	Compacted = "compacted" // compaction may have removed the record
)

// The states of an event at a reader, besides those of an inbox row.
const (
	Awaiting = ""
	Skipped  = "skipped" // the reader is past the record, and has not handled it
	Lost     = "lost"    // the topic deleted the record before the reader had read it
	Earlier  = "earlier" // the reader began after the record, on purpose
	Owed     = "owed"    // the reader had no route for the event, and has one now
	Unknown  = "unknown" // its witness is unreachable

	BeforeStart = "before_start" // it is older than the reader, and does not wait for it
)

// Missed reports whether a state says that the reader will not get the event by itself. Such a state lasts until the reader has the
// event, because the evidence for it can vanish.
func Missed(state string) bool { return state == Skipped || state == Lost || state == Earlier }

// Unheard returns the state of an event at a reader whose witness is unreachable.
func (e Event) Unheard() string {
	switch {
	case Missed(e.Before):
		return e.Before
	case e.sent():
		return Unknown
	}
	return Awaiting
}

func (e Event) sent() bool { return e.Relay == Published || e.Relay == Expired || e.Relay == Compacted }
