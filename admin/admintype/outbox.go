package admintype

import (
	"errors"
	"time"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// EventDetail is one event of the outbox. Its trace says where it was sent, and what operators did with it.
type EventDetail struct {
	EventID          string            `json:"event_id"`
	State            string            `json:"state"` // pending, claimed, sent, or Parked.State
	Topic            string            `json:"topic"`
	Kind             string            `json:"event_kind"`
	Type             string            `json:"event_type"`
	Version          int               `json:"event_version"`
	AggregateType    string            `json:"aggregate_type,omitempty"`
	AggregateID      string            `json:"aggregate_id,omitempty"`
	AggregateVersion int64             `json:"aggregate_version,omitempty"`
	Tenant           string            `json:"tenant,omitempty"`
	PartitionKey     *string           `json:"partition_key"`
	Metadata         map[string]string `json:"metadata"`                 // as published; edits are in Parked
	MetadataError    string            `json:"metadata_error,omitempty"` // why the metadata cannot be read
	DeliverAt        *time.Time        `json:"deliver_at"`
	CreatedAt        time.Time         `json:"created_at"`

	// PayloadBytes is nil for a tombstone.
	PayloadBytes *int64 `json:"payload_bytes"`
	Payload      []byte `json:"-"`

	// Erased means that the event has lost its payload and metadata. PayloadBytes is nil then.
	Erased bool `json:"erased,omitempty"`

	// Held says why the event's topic is held in its shard: paused, unavailable or stalled. It is empty if the topic is not held.
	Held string `json:"held,omitempty"`

	Parked *ParkedEvent `json:"parked"` // nil = not parked
}

// Totals has the number of events in each state.
type Totals struct {
	// Events is keyed by state. Events that are "pending" or "claimed" are not sent yet, and a claimed one has a relay that is about to
	// send it. The other keys are "sent", and the states of ParkedEvent.
	Events map[string]int64

	// Oldest has the age of the oldest event for each state that has events, except "sent". A parked event's age counts from when
	// it was parked, a scheduled event's from when it was due.
	Oldest map[string]time.Duration

	Paused []Pause
	Held   []HeldTopic
}

// HeldTopic is a topic that relays hold back while they continue with the other topics.
type HeldTopic struct {
	Topic string `json:"topic"`

	// Reason is "paused" (by an operator), "unavailable" (missing, forbidden or changed) or "stalled" (its events filled the
	// relay's memory and none was acknowledged).
	Reason string `json:"reason"`

	// Held is false after the hold has ended, while the topic catches up.
	Held bool `json:"held"`

	Since     time.Time `json:"since"`
	Failures  int       `json:"failures"`
	LastError string    `json:"last_error"`
	Shards    int       `json:"shards"` // number of shards affected
}

// Pause names a topic, or an aggregate in all topics, whose events no relay sends. Totals.Paused sets Reason, Actor and PausedAt.
// A change takes its reason and actor from the argument of Apply instead.
type Pause struct {
	Topic         string    `json:"topic,omitempty"`
	AggregateType string    `json:"aggregate_type,omitempty"`
	AggregateID   string    `json:"aggregate_id,omitempty"`
	Reason        string    `json:"reason"`
	Actor         string    `json:"actor"`
	PausedAt      time.Time `json:"paused_at"`
}

// Validate returns an error that names every invalid field.
func (p Pause) Validate() error {
	var errs []error
	if (p.Topic == "") == (p.AggregateType == "") || (p.AggregateType == "") != (p.AggregateID == "") {
		errs = append(errs, errors.New("set either Topic, or AggregateType and AggregateID"))
	}
	if p.Topic != "" {
		errs = append(errs, naming.ValidateTopic(p.Topic))
	}
	for _, s := range []string{p.AggregateType, p.AggregateID} {
		if len(s) > outboxdb.MaxColumnLength || !postgres.IsText(s) {
			errs = append(errs, errors.New("AggregateType or AggregateID is too long, or has a NUL byte or invalid UTF-8"))
			break
		}
	}
	if !postgres.IsText(p.Reason) {
		errs = append(errs, errors.New("Reason has a NUL byte or invalid UTF-8"))
	}
	return errors.Join(errs...)
}

// String names the paused topic or aggregate.
func (p Pause) String() string {
	if p.Topic != "" {
		return "topic " + p.Topic
	}
	return "aggregate " + p.AggregateType + "/" + p.AggregateID
}
