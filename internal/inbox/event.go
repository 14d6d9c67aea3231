package inbox

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"time"
	"unicode"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/consumer/admission"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox/internal/slots"
	"github.com/millrace-go/millrace/internal/process/logkeys"
)

// Event is one event as it reached one consumer.
type Event struct {
	// Consumer is the consumer's name, at most roster.MaxConsumerLength bytes. Each consumer handles each event once.
	Consumer string
	// ID is the event's identity within the consumer, usually its event_id.
	ID string
	// Delivery says where the event came from. Topic, Key and Timestamp are always used. Partition and Offset are used only if
	// HasDelivery is set.
	Delivery    event.Delivery
	HasDelivery bool

	Payload []byte
	Headers map[string]string
	// Source is nil unless a user's Unmarshaler has made Payload and Headers.
	Source *header.Source

	// Attempts is how many times the consumer has tried the event so far. The default is 1.
	Attempts int
	// Replayed means that a Subscriber emitted the event, so its row exists and is parked under Claim. The Store changes the row
	// only while that is still true.
	Replayed bool
	Claim    int64
	// Returned is set if the event arrived as a dead-letter record that was put back on the event's topic.
	Returned Returned

	// PerTopicID is set if the message's UUID serves as its id. While ID has this value, a row of another topic with that id is another
	// event's, and the Store returns ErrOtherTopic.
	PerTopicID string

	// Users cannot set the next fields, each of which holds for a single call of the Store.

	// Terms are the conditions under which Once may begin the transaction and run the effect.
	Terms admission.Terms
	// PresumedSkip is set if the consumer probably has no route for the event. Its row may then be inserted as a skip at once.
	PresumedSkip *roster.Presumed
	// InOrder says that the topic is handled one event at a time. If the event has no key and is parked, it blocks columns.NoKey.
	InOrder bool

	// The Store sets the remaining fields on its own copy of the event.

	// slotUse says whether the transaction counts as a retry or as a batch. Each of these may use only a share of the pool's
	// connections. A replayed event always counts as a retry.
	slotUse slots.Use
	// budget is set if the event has left a Batch for a transaction of its own. It is the effect's budget before that detour.
	budget time.Duration
	// ascii makes the Store write headers and error texts in ASCII. It is set after the database's encoding has refused them.
	ascii bool
	// HandledAgain is set if the event has taken effect before, and a refill now stores it for a second run.
	HandledAgain bool
}

// Returned describes a dead-letter record that was put back on the topic of its event, for Millrace's own packages.
type Returned = struct {
	// RecordID is the record's own event_id. If the inbox has a row under that id, the delivery is a duplicate.
	RecordID string
	// Own means that this consumer wrote the record. If the event is still dead, Once handles it, and Bury gives it up again.
	Own bool
}

// Validate names every field the inbox cannot store.
func (e Event) Validate() error {
	var errs []error
	if err := roster.ValidateConsumer(e.Consumer); err != nil {
		errs = append(errs, err)
	}
	if err := naming.ValidateID(e.ID); err != nil {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// isPerTopic reports whether the event's id is unique only within its topic.
func (e *Event) isPerTopic() bool {
	return e.Delivery.Topic != "" && e.ID == e.PerTopicID
}

// isOtherThan reports whether the row that has the event's id and this topic is another event's. duplicates_batch.sql has the same rule.
func (e *Event) isOtherThan(topic string) bool {
	return e.isPerTopic() && topic != "" && topic != e.Delivery.Topic
}

// isCorrection reports whether the event is an operator's correction. Such an event never shares a transaction: in a batch, the row of
// its original says "done" before the original's effect has succeeded.
func (e *Event) isCorrection() bool {
	_, ok := header.CorrectionOf(e.Headers)
	return ok
}

func (e *Event) logFields() watermill.LogFields {
	return logkeys.Consumed(e.Consumer, e.Delivery.Topic, e.ID, e.Headers).Fields()
}

// idRefused reports whether err can mean that the database's encoding lacks a character of the event's id. That is impossible for a
// replayed event, whose id is stored already, and for an id in ASCII.
func (e Event) idRefused(err error) bool {
	if e.Replayed {
		return false
	}
	characterRefused := postgres.Class(err) == postgres.DataClass && postgres.Unencodable(err)
	return characterRefused && !postgres.IsASCII(e.ID)
}

func (e Event) attempts() int { return max(e.Attempts, 1) }

// Coordinates returns the values of the columns topic, kafka_partition, kafka_offset and record_time, in that order.
func (e Event) Coordinates() []any {
	if !e.HasDelivery {
		return []any{e.Delivery.Topic, nil, nil, nullTime(e.Delivery.Timestamp)}
	}
	return []any{e.Delivery.Topic, e.Delivery.Partition, e.Delivery.Offset, nullTime(e.Delivery.Timestamp)}
}

// columns returns the values that store the whole event: its coordinates, and then payload_hash, record_key, payload and headers.
func (e Event) columns() ([]any, error) {
	headers, err := e.StoredHeaders()
	if err != nil {
		return nil, err
	}
	hash := sha256.Sum256(e.Payload)
	return append(e.Coordinates(), hash[:], postgres.Nullable(e.Delivery.Key), postgres.Nullable(e.Payload), string(headers)), nil
}

// StoredHeaders returns the value of the column headers: a JSON object, with base64 for each name or value that is not plain text.
func (e Event) StoredHeaders() ([]byte, error) {
	plain := postgres.IsText
	if e.ascii {
		plain = postgres.IsASCII
	}
	extras := map[string]any{}
	if e.HandledAgain {
		extras[againName] = "true"
	}
	if e.Source != nil && !e.Source.Lost {
		source, err := encodeSource(e.Source, e.Payload, plain)
		if err != nil {
			return nil, fmt.Errorf("inbox: encode the record's headers: %w", err)
		}
		extras[sourceName] = source
	}
	headers, err := encodeHeadersWith(e.Headers, plain, extras)
	if err != nil {
		return nil, fmt.Errorf("inbox: encode headers: %w", err)
	}
	return headers, nil
}

// KeyHash returns the hash of the key that the event blocks while it is parked. An event without a record key blocks nothing, so
// its hash is nil.
func (e Event) KeyHash() []byte {
	if e.Delivery.Key == nil {
		return nil
	}
	return e.WaitHash()
}

// WaitHash returns the hash of the key that must be free before the event can run. Unlike KeyHash, it is never nil: an event
// without a record key waits for a placeholder key, which only a refill blocks.
func (e Event) WaitHash() []byte { return columns.WaitHash(e.Delivery.Key) }

// Present returns a bytea value that was read from the database, as nil only if it was NULL. The difference matters, because a nil
// payload is a tombstone. lib/pq reads an empty value as nil too if bytea_output is escape, so the statement must say whether the
// value is null.
func Present(value []byte, null bool) []byte {
	if value == nil && !null {
		return []byte{}
	}
	return value
}

// nullTime returns nil for a time that cannot be stored.
func nullTime(t time.Time) any {
	if !columns.Storable(t) {
		return nil
	}
	return t
}

func beyondASCII(r rune) bool { return r > unicode.MaxASCII }

// PublicEvent has the fields of the public package's Event. The compiler checks that wherever WithPublicEvent is called.
type PublicEvent = struct {
	Consumer    string
	ID          string
	Delivery    event.Delivery
	HasDelivery bool
	Payload     []byte
	Headers     map[string]string
	Attempts    int
	Replayed    bool
	Claim       int64
	Returned    Returned
}

// WithPublicEvent turns a user's OnFallback, which takes the public package's Event, into one for BatchConfig. Nil stays nil.
func WithPublicEvent[E ~PublicEvent](hook func(E, error)) func(Event, error) {
	if hook == nil {
		return nil
	}
	return func(e Event, reason error) {
		hook(E{
			Consumer: e.Consumer, ID: e.ID, Delivery: e.Delivery, HasDelivery: e.HasDelivery, Payload: e.Payload, Headers: e.Headers,
			Attempts: e.Attempts, Replayed: e.Replayed, Claim: e.Claim, Returned: e.Returned,
		}, reason)
	}
}
