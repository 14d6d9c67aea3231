package handlers

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/delivery"
)

var (
	// ErrNewerVersion means that the payload's version is newer than the handler knows. It is permanent. Deploy a handler that
	// knows the version, then replay the event. If another live process of the consumer knows the version, packages router and
	// pipeline park the event for that process instead.
	ErrNewerVersion = errors.New("event_version is newer than this handler knows")
	// errNoUpcaster means that the upcaster from one version to the next is missing. It is permanent.
	errNoUpcaster = errors.New("upcaster is missing")
	// errUpcast says that an upcaster failed. It is permanent, as the same bytes would fail again.
	errUpcast = errors.New("payload cannot be upcast")
)

// Upcasters converts old payload versions to the current version, so your handler needs to know only one. The zero value is ready
// to use. Add all upcasters before the first event; after that, Upcasters is safe for concurrent use.
//
//	var upcasters handlers.Upcasters
//	upcasters.Add("order.paid", 1, centsFromEuros) // 1 to 2
//	upcasters.Add("order.paid", 2, addCurrency)    // 2 to 3, the current one
//	err = p.Handle("order-projection", "orders", handlers.JSON(project), upcasters.Middleware)
//
// A payload's version is its event_version, or 1 if that is absent. A type's current version is the highest that an upcaster
// produces or that you give to Current; otherwise it is 1. Also call Current for types that your handler ignores. Tombstones have
// no version and are forwarded unchanged.
type Upcasters struct {
	steps   map[upcast]func([]byte) ([]byte, error)
	current map[string]int
	errs    []error
}

// upcast is the step from a version to the next one.
type upcast struct {
	eventType string
	from      int
}

// Add registers an upcaster that converts a payload from fromVersion to fromVersion+1. Validate reports invalid arguments.
//
// The upcaster gets the published bytes or the result of the previous upcaster. It must not change them in place, and must always
// return the same result for the same bytes. Do not quote the payload in its error, because the error is stored with the dead
// letter.
func (u *Upcasters) Add(eventType string, fromVersion int, upcaster func(payload []byte) ([]byte, error)) {
	step := upcast{eventType, fromVersion}
	_, taken := u.steps[step]
	switch {
	case fromVersion < 1:
		u.errs = append(u.errs, fmt.Errorf("%q: version %d is not positive", eventType, fromVersion))
	case upcaster == nil:
		u.errs = append(u.errs, fmt.Errorf("%q: the upcaster from version %d is nil", eventType, fromVersion))
	case taken:
		u.errs = append(u.errs, fmt.Errorf("%q: there are two upcasters from version %d", eventType, fromVersion))
	}
	if u.steps == nil {
		u.steps = map[upcast]func([]byte) ([]byte, error){}
	}
	u.steps[step] = upcaster
	u.Current(eventType, fromVersion+1)
}

// Current declares that your handlers know the type up to this version. Use it for types that need no upcasters.
func (u *Upcasters) Current(eventType string, version int) {
	if u.current == nil {
		u.current = map[string]int{}
	}
	u.current[eventType] = max(u.current[eventType], version)
}

// Validate returns an error that names every invalid argument given to Add.
func (u *Upcasters) Validate() error { return errors.Join(u.errs...) }

// Middleware gives the handler a copy of the message with the current payload version and event_version. Stored, parked,
// dead-lettered and replayed events keep their published payload, and each attempt upcasts it again.
//
// Put Middleware after middleware.Dedup, which must compare the payloads as delivered. Without a transaction it fails with
// event.ErrNoTx. If Validate fails, every message fails with an infrastructure error. ErrNewerVersion and a missing or failed upcaster are
// permanent. An invalid event_version fails permanently with event.ErrInvalid.
func (u *Upcasters) Middleware(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if err := u.Validate(); err != nil {
			return nil, fmt.Errorf("handlers: upcasters: %w: %w", inbox.ErrInfrastructure, err)
		}
		if _, ok := event.TxFromContext(msg.Context()); !ok {
			return nil, fmt.Errorf("handlers: upcasters: %w", errNoTx)
		}
		if msg.Payload == nil {
			return h(msg)
		}
		version, err := versionOf(msg)
		if err != nil {
			return nil, err
		}
		payload, current, err := u.toCurrent(msg.Metadata[event.TypeKey], version, msg.Payload)
		if err != nil {
			return nil, err
		}
		if current == version {
			return h(msg)
		}
		upcast := msg.CopyWithContext()
		upcast.Payload = payload
		upcast.Metadata[event.VersionKey] = strconv.Itoa(current)
		return h(upcast)
	}
}

// toCurrent converts a payload to the current version and also returns that version. It can fail permanently with ErrNewerVersion,
// errNoUpcaster or errUpcast.
func (u *Upcasters) toCurrent(eventType string, version int, payload []byte) (upcasted []byte, current int, err error) {
	current = max(u.current[eventType], 1)
	if version > current {
		return nil, 0, event.Permanent(fmt.Errorf("handlers: %w: %q has version %d, known up to %d: deploy a newer handler and replay the event, or call Upcasters.Current",
			newerFormat(version, current), eventType, version, current))
	}
	payload, err = convert(eventType, version, current, payload, func(from int) upcaster { return u.steps[upcast{eventType, from}] })
	if err != nil {
		return nil, 0, err
	}
	return payload, current, nil
}

// newerFormat returns ErrNewerVersion with the numbers that the consumer needs to look for another process.
func newerFormat(version, known int) error {
	return &delivery.NewerFormat{Format: version, Known: known, Err: ErrNewerVersion}
}

type upcaster = func(payload []byte) ([]byte, error)

// convert takes a payload from its version to the current one. stepFrom returns nil for a missing upcaster.
func convert(eventType string, version, current int, payload []byte, stepFrom func(version int) upcaster) (_ []byte, err error) {
	for from := version; from < current; from++ {
		step := stepFrom(from)
		if step == nil {
			return nil, event.Permanent(fmt.Errorf("handlers: %w: %q from version %d to %d, on the way from %d to %d",
				errNoUpcaster, eventType, from, from+1, version, current))
		}
		if payload, err = step(payload); err != nil {
			return nil, event.Permanent(fmt.Errorf("handlers: %w: %q from version %d to %d: %w", errUpcast, eventType, from, from+1, withoutContent(err, nil)))
		}
	}
	return payload, nil
}

func versionOf(msg *message.Message) (int, error) {
	text, ok := msg.Metadata[event.VersionKey]
	if !ok {
		return 1, nil
	}
	version, err := strconv.ParseInt(text, 10, 32)
	if err != nil || version < 1 {
		return 0, event.Permanent(fmt.Errorf("handlers: %w: %s %q is not a positive 32-bit integer", event.ErrInvalid, event.VersionKey, text))
	}
	return int(version), nil
}
