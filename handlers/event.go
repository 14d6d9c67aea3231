package handlers

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/outbox"
)

// Event declares one type of event, whose payload is a T. Declare it once, and use it to write and to handle:
//
//	var Deposited = handlers.Event[Deposit]{
//		Topic: "accounts", Type: "account.deposited",
//		Aggregate: "account", AggregateID: func(d Deposit) string { return d.Account },
//	}
//
// Its events are ordinary messages, like those of event.New. An Event is safe for concurrent use.
type Event[T any] struct {
	// Topic and Type are required. Type is the event_type, such as "order.paid". Never change it: consumers choose by it.
	Topic string
	Type  string

	// Aggregate names the kind of object that the events are about, and AggregateID finds the object's id in a payload. Set both or
	// neither. With them, the events of one object are numbered 1, 2, 3 and arrive in that order within their topic.
	Aggregate   string
	AggregateID func(T) string

	// TenantID finds the tenant in a payload, so that no caller has to pass event.Tenant. It must not return "". Commands and the console
	// can select a tenant's events. The tenant is no part of the aggregate's identity. Default: no tenant, or that of the handled event.
	TenantID func(T) string

	// Version is the version of the payload's schema. The default is 1. Raise it when a field is removed or changes its type, and
	// deploy the consumers first, or in the same release. If a process gets a newer version than it knows, it leaves the event to a
	// live process of the same consumer that knows the version. If there is no such process, the event becomes a dead letter with
	// ErrNewerVersion.
	Version int

	// Upcasters converts old payloads. Upcasters[1] converts version 1 to version 2, Upcasters[2] converts 2 to 3, and so on.
	// Upcasters.Add has the rules for these functions.
	Upcasters map[int]func(payload []byte) ([]byte, error)

	// Codec converts between T and the payload. The default is protobuf's binary format if T is a pointer to a generated message,
	// and otherwise JSON.
	Codec Codec[T]
}

// Validate returns an error that names every invalid field. Publish and Consume call it.
func (e Event[T]) Validate() error {
	var errs []error
	if err := naming.ValidateTopic(e.Topic); err != nil {
		errs = append(errs, fmt.Errorf("Topic: %w", err))
	}
	if e.Type == "" {
		errs = append(errs, errors.New("Type is missing"))
	}
	if (e.Aggregate == "") != (e.AggregateID == nil) {
		errs = append(errs, errors.New("Aggregate and AggregateID go together: set both or neither"))
	}
	if e.Version < 0 || e.Version > math.MaxInt32 {
		errs = append(errs, fmt.Errorf("Version %d is not a positive 32-bit integer", e.Version))
	}
	for _, from := range slices.Sorted(maps.Keys(e.Upcasters)) {
		if from < 1 || from >= e.version() {
			errs = append(errs, fmt.Errorf("Upcasters[%d]: the key must be a version before Version, which is %d", from, e.version()))
		} else if e.Upcasters[from] == nil {
			errs = append(errs, fmt.Errorf("Upcasters[%d] is nil", from))
		}
	}
	if e.Codec == nil && isProto[*T]() {
		errs = append(errs, fmt.Errorf("%s is a protobuf message: declare Event[*%[1]s]", nameOf[T]()))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("Event[%s] %q: %w", nameOf[T](), e.Type, err)
	}
	return nil
}

func (e Event[T]) version() int { return cmp.Or(e.Version, 1) }

// Publish writes the event in the transaction that ctx carries: that of a handler, of outbox.JoinTx or of pgxtx.Join. It returns
// event.ErrNoTx without one, and otherwise the errors of outbox.Publisher.Publish.
//
// If the event has an aggregate, Publish gives it the aggregate's next version, as outbox.NextVersion does. This locks the aggregate
// until the transaction ends. The lock does not protect what you read before Publish. So if you compute the payload from your tables,
// lock those rows when you read them.
//
// If your own tables keep the version, pass it with event.Aggregate. Your own versions do not advance Millrace's counter. So before you
// stop passing them, set the counters as outbox.Tables.NextVersion describes.
//
// In a handler, the event inherits cause, correlation id, tenant and trace from the handled event, unless attributes or TenantID set
// them. If the handler has a transaction, an event with neither key nor aggregate also inherits the partition key.
func (e Event[T]) Publish(ctx context.Context, to *outbox.ContextPublisher, value T, attributes ...event.Attribute) error {
	msg, err := e.message(ctx, value, attributes)
	if err != nil {
		return err
	}
	if to == nil {
		return fmt.Errorf("handlers: publish %s: the outbox is nil: pass the result of your pipeline's Outbox", e.Type)
	}
	return to.Publish(e.Topic, msg)
}

// message returns the event with ctx as its context. The outbox gives it the aggregate's version.
func (e Event[T]) message(ctx context.Context, value T, attributes []event.Attribute) (*message.Message, error) {
	if err := e.Validate(); err != nil {
		return nil, fmt.Errorf("handlers: %w", err)
	}
	payload, err := e.codec().Marshal(value)
	if err != nil {
		return nil, event.Permanent(fmt.Errorf("handlers: encode %s: %w", e.Type, err))
	}
	if payload == nil {
		payload = []byte{} // nil would be a tombstone
	}
	msg := event.New(e.Type, payload, event.SchemaVersion(e.version()))
	msg.Metadata[event.TimeKey] = time.Now().UTC().Format(time.RFC3339Nano)
	if e.Aggregate != "" {
		id := e.AggregateID(value)
		if id == "" {
			return nil, event.Permanent(fmt.Errorf("handlers: %w: AggregateID of %s returned an empty id", event.ErrInvalid, e.Type))
		}
		msg.Metadata[event.AggregateTypeKey], msg.Metadata[event.AggregateIDKey] = e.Aggregate, id
		msg.Metadata[event.AggregateVersionKey] = followup.NextVersion
	}
	if e.TenantID != nil {
		tenant := e.TenantID(value)
		if tenant == "" {
			return nil, event.Permanent(fmt.Errorf("handlers: %w: TenantID of %s returned an empty id", event.ErrInvalid, e.Type))
		}
		msg.Metadata[event.TenantKey] = tenant
	}
	for _, set := range attributes {
		set(msg)
	}
	if scope := nesting.HandlerOf(ctx); scope != nil && !scope.Ended() {
		header.InheritKey(msg, scope.Handler.Key)
	}
	msg.SetContext(ctx)
	return msg, nil
}

// On returns the route that calls handle for each event of this type, with the payload in its current version. Write through tx.
// For a pgx.Tx, pass pgxtx.Handler(handle).
//
// An event becomes a dead letter at once if its payload is missing, does not decode, or cannot be brought to Version.
func (e Event[T]) On(handle func(ctx context.Context, tx *sql.Tx, value T) error) Route {
	declaration := route.Declaration{Invalid: e.Validate(), Format: e.version(), Encode: func(value any) (*message.Message, error) {
		typed, _ := value.(T)
		return e.message(context.Background(), typed, nil)
	}}
	if handle != nil {
		declaration.Own = Raw(func(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
			value, err := e.decode(msg)
			if err != nil {
				return err
			}
			return handle(ctx, tx, value)
		})
	}
	return declare(e.Topic, e.Type, declaration)
}

// decode returns only permanent errors.
func (e Event[T]) decode(msg *message.Message) (value T, err error) {
	if msg.Payload == nil {
		return value, event.Permanent(fmt.Errorf("handlers: %w", ErrTombstone))
	}
	version, err := versionOf(msg)
	if err != nil {
		return value, err
	}
	if version > e.version() {
		return value, event.Permanent(fmt.Errorf("handlers: %w: %q has version %d, its declaration has %d: deploy a newer consumer and replay the event",
			newerFormat(version, e.version()), e.Type, version, e.version()))
	}
	payload, err := convert(e.Type, version, e.version(), msg.Payload, func(from int) upcaster { return e.Upcasters[from] })
	if err != nil {
		return value, err
	}
	if value, err = e.codec().Unmarshal(payload); err != nil {
		if !errors.Is(err, ErrUndecodable) {
			err = fmt.Errorf("%w into %s: %w", ErrUndecodable, nameOf[T](), withoutContent(err, reflect.TypeFor[T]()))
		}
		return value, event.Permanent(fmt.Errorf("handlers: %w", err))
	}
	return value, nil
}

// errNoEvent matches event.ErrNoTx. That error's remedy does not help here, because a Watermill handler has its transaction already.
var errNoEvent = sentinel.New(sentinel.NoTx, "handlers: this is not the context of a handler of this package: "+
	"pass on that context, or call event.Parse(msg) in a Watermill handler")

// EventFromContext describes the event that a handler of this package is handling: its id, its aggregate's version, its tenant, the
// time when it was written. Outside a handler it returns the zero value and event.ErrNoTx. For invalid metadata it returns the error of
// event.Parse, as a permanent error.
//
// For an event of event.New, Time is when its id was generated, in whole milliseconds. Time is zero if neither the metadata nor the
// id has a time.
func EventFromContext(ctx context.Context) (event.Event, error) {
	msg, ok := MessageFromContext(ctx)
	if !ok {
		return event.Event{}, errNoEvent
	}
	e, err := event.Parse(msg)
	if id, notUUID := uuid.Parse(e.ID); e.Time.IsZero() && notUUID == nil && id.Version() == 7 {
		e.Time = time.Unix(id.Time().UnixTime()).UTC()
	}
	return e, event.Permanent(err)
}
