package lab

import (
	"crypto/sha256"
	"encoding/hex"
	"time"
)

// History is what happened, as recorded independently of the code under test.
//
// An empty field means that there was nothing: a history without Records says that every event was lost. If you did not read a
// source, set OutboxUnread, RecordsUnread or BalancesUnread.
type History struct {
	Operations []Operation
	Committed  []Committed
	// Outbox lists the event_ids of the outbox rows, including rows that retention has deleted.
	Outbox []string

	Records     []Record
	Receipts    []Receipt
	Quarantined []Quarantined
	Settlements []Settlement

	Consumers   []Consumer
	Effects     []Effect // in the order they took effect
	Balances    []Balance
	DeadLetters []DeadLetter
	Offsets     []GroupOffset

	Unfinished []Unfinished

	Faults []Fault
	// Aftermath is how long a fault may still cause a duplicate after it has ended. Use the lease plus the longest request.
	Aftermath time.Duration

	// Running says that events are still being processed. Judge then reports only violations that later work cannot correct. Read
	// such a history in this order: first Operations, Offsets, Outbox, Receipts and Unfinished; then Records; then Effects with
	// Balances, and DeadLetters; last Committed.
	Running bool

	OutboxUnread   bool
	RecordsUnread  bool
	BalancesUnread bool
}

// Aggregate identifies the entity whose events are ordered, such as an account.
type Aggregate struct{ Type, ID string }

// String returns "type/id".
func (a Aggregate) String() string { return a.Type + "/" + a.ID }

// Balance is the sum of a consumer's effects on an aggregate. Adding is not idempotent, so the sum shows a repeated effect even
// if the effect's row is missing.
type Balance struct {
	Consumer  string
	Aggregate Aggregate
	Amount    int64
}

// Committed is an event that must be delivered, because its change is in the business table. This includes events that handlers
// write to the outbox.
type Committed struct {
	EventID     string
	OperationID string // empty if the event belongs to no operation
	Topic       string
	EventType   string
	Aggregate   Aggregate
	Version     int64
	PayloadHash Hash
	// Amount is what each consumer of the topic adds to the balance of the aggregate.
	Amount int64
	// DeliverAt is set for a scheduled event. The timestamp of its record must not be earlier. A scheduled event is not part of
	// its aggregate's order.
	DeliverAt time.Time
}

// Consumer is a handler and the topics that it must handle. Name is its consumer group.
type Consumer struct {
	Name   string
	Topics []string
	// Unordered says that later events of an aggregate may overtake a failed event.
	Unordered bool
}

// DeadLetter is an event a consumer gave up.
type DeadLetter struct {
	Consumer string
	EventID  string
	// Replayed says that the event has an audited replay. The event must then have taken effect, possibly out of order, or have
	// another DeadLetter.
	Replayed bool
}

// Effect is one committed run of a handler. Read effects from a table without a unique key, so that repetitions show.
type Effect struct {
	Consumer  string
	EventID   string
	Aggregate Aggregate
	Version   int64
}

// GroupOffset is the progress of a consumer group in a partition.
type GroupOffset struct {
	Consumer  string
	Topic     string
	Partition int32
	Committed int64 // the next offset to read; negative where nothing was committed
	End       int64 // the partition's high watermark
}

// Hash is the sha256.Sum256 of a payload, which is empty for a tombstone. The zero value means "unknown", and Judge treats it as
// equal to every hash.
type Hash [sha256.Size]byte

// String returns the first half of the hash in hexadecimal.
func (h Hash) String() string { return hex.EncodeToString(h[:sha256.Size/2]) }

func (h Hash) known() bool { return h != Hash{} }

// Operation is one attempt of a writer to change an aggregate and write its events in one transaction. Attempts with the same ID
// belong to the same operation.
type Operation struct {
	ID        string
	Attempt   int // tells retries of one operation apart
	Aggregate Aggregate
	Version   int64
	EventIDs  []string
	Outcome   Outcome // empty is Unknown
}

// Outcome is the result of a transaction as its writer saw it.
type Outcome string

// The outcomes of an operation.
const (
	OK     Outcome = "ok"     // the commit was acknowledged
	Failed Outcome = "failed" // it was rolled back, for certain
	// Unknown means that the answer to the commit was lost. The business table shows whether the commit happened.
	Unknown Outcome = "unknown"
)

// Quarantined is an event that the relay gave up or an operator discarded. It may be missing from its topic. If an operator
// retries it, it may arrive out of order.
type Quarantined struct{ EventID string }

// Receipt is the relay's statement that the broker has the event. Read the receipts before the topics.
type Receipt struct{ EventID string }

// Record is an event as read from a topic. List the records of a partition in offset order.
type Record struct {
	Topic       string
	Partition   int32
	Offset      int64
	EventID     string
	Aggregate   Aggregate
	Version     int64
	EventType   string
	Key         string
	PayloadHash Hash
	// Scheduled says that the record carries a delivery time.
	Scheduled bool
	// Time is the record's timestamp, in milliseconds.
	Time time.Time
}

// Settlement is a committed write to an outbox shard: a claim, or a write of the owner under its claim. List settlements in the
// order in which they took effect.
type Settlement struct {
	Shard        int
	Token        string // the owner's claim_id; empty where it was not seen
	ClaimVersion int64
	Claim        bool // the claim itself
	What         string
}

// Unfinished is work that was still open when the history was read. Examples are an event without a receipt, a parked delivery,
// an expired claim and a session that is idle in a transaction.
type Unfinished struct {
	Subject string
	Detail  string
	// Consumer and EventID are set for a delivery that is parked or blocked: it counts as known to its consumer.
	Consumer, EventID string
}
