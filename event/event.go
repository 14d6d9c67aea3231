package event

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/naming"
)

// ErrInvalid matches every error of Parse, and the refusal of an event_id or of a topic's name.
var ErrInvalid = naming.ErrInvalid

// Event is the typed view of a message's metadata.
type Event struct {
	ID      string
	Type    string
	Version int    // schema version of the payload, at least 1
	Kind    string // KindFact or KindCommand

	// These fields name the event's aggregate. AggregateType is "" if the event has none.
	AggregateType    string
	AggregateID      string
	AggregateVersion int64

	// PartitionKey is the Kafka record key. HasPartitionKey distinguishes an empty key from no key.
	PartitionKey    string
	HasPartitionKey bool

	CausationID   string
	CorrelationID string
	Tenant        string

	// DeliverAt is the earliest time to send the event. The zero time means at once.
	DeliverAt time.Time

	// Time is when the event was written. It is zero unless TimeKey holds a time in RFC 3339.
	Time time.Time
}

// Attribute sets one property of a new event.
type Attribute func(*message.Message)

// New returns a message that is an event, with KindFact and schema version 1. It generates a UUIDv7, which is both the event_id and the
// message UUID. You do not need New with a handlers.Event, whose Publish builds the message.
//
// In a handler, pass [FollowUp]. Otherwise Publish can replace the id, and an id that you have stored before names no event.
//
// A nil payload is a tombstone, Kafka's mark for a deleted key. It stays distinct from an empty payload all the way to Kafka.
func New(eventType string, payload []byte, attributes ...Attribute) *message.Message {
	uuid, id := followup.NewID()
	msg := message.NewMessage(uuid, payload)
	msg.Metadata[IDKey] = id
	msg.Metadata[TypeKey] = eventType
	msg.Metadata[VersionKey] = "1"
	msg.Metadata[KindKey] = KindFact
	for _, set := range attributes {
		set(msg)
	}
	return msg
}

// Aggregate names the event's aggregate, the business object that the event is about, such as "order" "4711". It also sets the version
// that the aggregate has after the event. Type and id can each have up to 255 bytes of UTF-8. The id is also the partition key, unless
// you set PartitionKey. Two events of different types may have the same version.
func Aggregate(aggregateType, id string, version int64) Attribute {
	return func(msg *message.Message) {
		msg.Metadata[AggregateTypeKey] = aggregateType
		msg.Metadata[AggregateIDKey] = id
		msg.Metadata[AggregateVersionKey] = strconv.FormatInt(version, 10)
	}
}

// WithID replaces the generated event_id. Use it when your operation already has a stable id.
func WithID(id string) Attribute {
	return func(msg *message.Message) {
		msg.UUID = id
		msg.Metadata[IDKey] = id
	}
}

// FollowUp is for an event that a handler publishes on topic, or returns. It gives the message the handler's context ctx, and its final
// id at once. So you can store that id before Publish, or put it into a payload.
//
// In the handler's transaction, this is the stable id that Publish would derive: the event has the same id if the handler runs again
// after a restore. The id counts the earlier follow-ups with that topic and type, so create them in a fixed order, and only if you
// publish them. With any other context, and in the handler of a slice, the generated id stays. Do not combine FollowUp with WithID.
func FollowUp(ctx context.Context, topic string) Attribute {
	return func(msg *message.Message) {
		msg.SetContext(ctx)
		followup.Reserve(topic, msg)
	}
}

// SchemaVersion sets the version of the payload's schema.
func SchemaVersion(version int) Attribute { return Meta(VersionKey, strconv.Itoa(version)) }

// Command marks the event as a command.
func Command() Attribute { return Meta(KindKey, KindCommand) }

// PartitionKey sets the Kafka record key; "" is a zero-length key.
func PartitionKey(key string) Attribute { return Meta(PartitionKeyKey, key) }

// CausedBy names the event that led to this event. To compensate an event, publish another event that is caused by it.
func CausedBy(eventID string) Attribute { return Meta(CausationIDKey, eventID) }

// Tenant names the tenant the event belongs to.
func Tenant(tenant string) Attribute { return Meta(TenantKey, tenant) }

// DeliverAt schedules the event. The relay sends it as soon as possible after that time, by the database's clock. Until then,
// later events of its aggregate do not wait for it. Once due, it takes the next place in the aggregate's order.
func DeliverAt(at time.Time) Attribute { return Meta(DeliverAtKey, at.UTC().Format(time.RFC3339Nano)) }

// Meta sets any metadata key.
func Meta(key, value string) Attribute {
	return func(msg *message.Message) { msg.Metadata[key] = value }
}

// Parse returns the typed view of a message's metadata. The error names every invalid field and matches ErrInvalid. A missing
// event_id is an error.
func Parse(msg *message.Message) (Event, error) {
	m := msg.Metadata
	e := Event{
		ID:            m[IDKey],
		Type:          m[TypeKey],
		Version:       1,
		Kind:          KindFact,
		AggregateType: m[AggregateTypeKey],
		AggregateID:   m[AggregateIDKey],
		CausationID:   m[CausationIDKey],
		CorrelationID: m[CorrelationIDKey],
		Tenant:        m[TenantKey],
	}
	var errs []error
	if err := naming.ValidateID(e.ID); err != nil {
		errs = append(errs, err)
	}
	if v, ok := m[VersionKey]; ok {
		n, err := strconv.Atoi(v)
		if err != nil || n < 1 || n > 1<<31-1 {
			errs = append(errs, fmt.Errorf("%w: %s %q is not a positive 32-bit integer", ErrInvalid, VersionKey, v))
		}
		e.Version = n
	}
	if k, ok := m[KindKey]; ok {
		e.Kind = k
		if k != KindFact && k != KindCommand {
			errs = append(errs, fmt.Errorf("%w: %s %q is neither %q nor %q", ErrInvalid, KindKey, k, KindFact, KindCommand))
		}
	}
	version, hasVersion := m[AggregateVersionKey]
	switch {
	case e.AggregateType == "" && e.AggregateID == "" && !hasVersion:
	case e.AggregateType == "" || e.AggregateID == "" || !hasVersion:
		errs = append(errs, fmt.Errorf("%w: %s, %s and %s go together: set all three or none",
			ErrInvalid, AggregateTypeKey, AggregateIDKey, AggregateVersionKey))
	default:
		n, err := strconv.ParseInt(version, 10, 64)
		if err != nil || n < 1 {
			errs = append(errs, fmt.Errorf("%w: %s %q is not a positive integer", ErrInvalid, AggregateVersionKey, version))
		}
		e.AggregateVersion = n
	}
	if at, ok := m[DeliverAtKey]; ok {
		var err error
		if e.DeliverAt, err = time.Parse(time.RFC3339, at); err != nil || e.DeliverAt.Year() < 1 || e.DeliverAt.Year() > 9999 {
			errs = append(errs, fmt.Errorf("%w: %s %q is not a time in RFC 3339, such as 2030-01-31T12:00:00Z", ErrInvalid, DeliverAtKey, at))
		}
	}
	if at, ok := m[TimeKey]; ok {
		e.Time, _ = time.Parse(time.RFC3339, at) // other producers may use this key in their own way
	}
	e.PartitionKey, e.HasPartitionKey = Key(msg)
	return e, errors.Join(errs...)
}

// Key returns the Kafka record key of an event: the partition key if set, otherwise the aggregate id. With neither, ok is false.
func Key(msg *message.Message) (key string, ok bool) {
	if k, ok := msg.Metadata[PartitionKeyKey]; ok {
		return k, true
	}
	if k := msg.Metadata[AggregateIDKey]; k != "" {
		return k, true
	}
	return "", false
}
