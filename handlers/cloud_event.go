package handlers

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/format/header"
)

// errInvalidCloudEvent means that a CloudEvent breaks the specification. It is permanent when it comes from reading a message.
var errInvalidCloudEvent = errors.New("invalid CloudEvent")

const specVersion = "1.0"

// CloudEvent holds the context attributes and the data of an event, as defined by CloudEvents 1.0.
type CloudEvent struct {
	// ID, Source and Type are required. Source and ID together are the event's identity.
	ID     string
	Source string
	Type   string

	// These attributes are optional. A zero value means that the attribute is absent.
	Subject         string
	Time            time.Time
	DataContentType string
	DataSchema      string

	// Extensions are all other attributes, as text. Names have lower-case letters and digits only.
	Extensions map[string]string

	// Data is the payload, nil for none.
	Data []byte
}

// extensions are the metadata keys of an event that travel as extensions of a CloudEvent.
var extensions = map[string]string{
	event.IDKey: "eventid", event.VersionKey: "eventversion", event.KindKey: "eventkind",
	event.AggregateTypeKey: "aggregatetype", event.AggregateIDKey: "aggregateid", event.AggregateVersionKey: "aggregateversion",
	event.PartitionKeyKey: "partitionkey", event.CausationIDKey: "causationid", event.CorrelationIDKey: "correlationid",
	event.TenantKey: "tenant", event.TraceparentKey: "traceparent", event.TracestateKey: "tracestate",
}

// NewCloudEvent converts a Millrace event to a CloudEvent. source is a URI reference that names the publisher, such as
// "/services/orders". Millrace's metadata keys become extensions, so other systems forward them.
func NewCloudEvent(msg *message.Message, source string) CloudEvent {
	c := CloudEvent{
		ID: msg.Metadata[event.IDKey], Source: source, Type: msg.Metadata[event.TypeKey], Data: msg.Payload, Extensions: map[string]string{},
	}
	for key, name := range extensions {
		if value, ok := msg.Metadata[key]; ok {
			c.Extensions[name] = value
		}
	}
	return c
}

// Validate returns an error that names every attribute that cannot be written.
func (c CloudEvent) Validate() error {
	errs := []error{c.required()}
	attributes := c.attributes()
	attributes["datacontenttype"] = c.DataContentType
	for name, value := range attributes {
		if !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
			errs = append(errs, fmt.Errorf("%w: %s is not valid UTF-8 without control characters", errInvalidCloudEvent, name))
		}
	}
	for name := range c.Extensions {
		if reserved(name) || strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789") != "" || name == "" {
			errs = append(errs, fmt.Errorf("%w: %q cannot be the name of an extension", errInvalidCloudEvent, name))
		}
	}
	if c.Time.Year() < 0 || c.Time.Year() > 9999 {
		errs = append(errs, fmt.Errorf("%w: time is out of range", errInvalidCloudEvent))
	}
	return errors.Join(errs...)
}

// CloudEvents is router middleware that adds Millrace's metadata to CloudEvents from other systems. Put it before
// middleware.Drain, so that all other middleware sees the metadata. It does not change other messages.
//
//	p.Router().AddMiddleware(handlers.CloudEvents)
//	err = p.Handle("order-projection", "orders", handlers.JSON(project), handlers.CloudEventData)
//
// Existing metadata is kept. event_type comes from the CloudEvent's type. These keys come from extensions of the same name
// without underscores: event_id, event_version, event_kind, aggregate_type, aggregate_id, aggregate_version, partition_key,
// causation_id, correlation_id, tenant and the trace context.
//
// Without the extension eventid, the event_id is the source, a space and the id, because only the pair is unique. If that text is
// not a valid event_id, its hash is used.
//
// In structured mode, each attribute also becomes metadata under its binary-mode name, such as ce_subject. datacontenttype
// becomes ce_datacontenttype. The payload does not change: use CloudEventData to give your handler the data.
//
// An invalid CloudEvent is forwarded unchanged, and CloudEventData turns it into a dead letter.
func CloudEvents(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		d, _ := event.DeliveryFromContext(msg.Context())
		if c, err := readCloudEvent(msg); err == nil && d.Undecodable == nil {
			// Subscribers derive an event_id for records without one: the CloudEvent's own identity is better.
			if !header.IsOwnID(msg.Metadata[event.IDKey], d, msg.Payload) {
				delete(msg.Metadata, event.IDKey)
			}
			c.describe(msg)
		}
		return h(msg)
	}
}

// CloudEventData is middleware that gives the handler a copy of the message with the CloudEvent's data as payload, in either
// mode. Put it after middleware.Dedup and before Upcasters.Middleware. It does not change other messages. An invalid CloudEvent
// fails permanently.
func CloudEventData(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		c, err := readCloudEvent(msg)
		switch {
		case errors.Is(err, errNoCloudEvent):
			return h(msg)
		case err != nil:
			return nil, err
		}
		data := msg.CopyWithContext()
		data.Payload = c.Data
		return h(data)
	}
}

func (c CloudEvent) describe(msg *message.Message) {
	add := func(key, value string) {
		if _, taken := msg.Metadata[key]; !taken {
			msg.Metadata[key] = value
		}
	}
	for name, value := range c.attributes() {
		add(attributeKey+name, value)
	}
	if c.DataContentType != "" {
		add(attributeKey+"datacontenttype", c.DataContentType)
	}
	for key, name := range extensions {
		if value := c.Extensions[name]; value != "" {
			add(key, value)
		}
	}
	add(event.TypeKey, c.Type)
	add(event.IDKey, c.eventID())
}

// eventID is unique for each pair of source and id, because a source cannot contain a space.
func (c CloudEvent) eventID() string {
	id := c.Source + " " + c.ID
	if naming.ValidateID(id) == nil {
		return id
	}
	hash := sha256.Sum256([]byte(id))
	return "ce:" + hex.EncodeToString(hash[:16])
}

// required checks the required attributes, both for reading and for writing.
func (c CloudEvent) required() error {
	var errs []error
	for name, value := range map[string]string{"id": c.ID, "source": c.Source, "type": c.Type} {
		if value == "" {
			errs = append(errs, fmt.Errorf("%w: %s is missing", errInvalidCloudEvent, name))
		}
	}
	if _, err := url.Parse(c.Source); err != nil || strings.ContainsFunc(c.Source, unicode.IsSpace) {
		errs = append(errs, fmt.Errorf("%w: source is not a URI reference", errInvalidCloudEvent))
	}
	return errors.Join(errs...)
}

// reserved reports whether the specification uses the name, so that no extension may have it.
func reserved(name string) bool {
	switch name {
	case "id", "source", "type", "specversion", "subject", "time", "datacontenttype", "dataschema", "data":
		return true
	}
	return false
}

// attributes returns all attributes by name, except datacontenttype.
func (c CloudEvent) attributes() map[string]string {
	all := map[string]string{"specversion": specVersion, "id": c.ID, "source": c.Source, "type": c.Type}
	maps.Copy(all, c.Extensions)
	for name, value := range map[string]string{"subject": c.Subject, "dataschema": c.DataSchema} {
		if value != "" {
			all[name] = value
		}
	}
	if !c.Time.IsZero() {
		all["time"] = c.Time.Format(time.RFC3339Nano)
	}
	return all
}

// set stores one attribute that was read in either mode.
func (c *CloudEvent) set(name, value string) error {
	switch name {
	case "id":
		c.ID = value
	case "source":
		c.Source = value
	case "type":
		c.Type = value
	case "subject":
		c.Subject = value
	case "datacontenttype":
		c.DataContentType = value
	case "dataschema":
		c.DataSchema = value
	case "specversion":
		if value != specVersion {
			return fmt.Errorf("%w: specversion is %q, but only %q is supported", errInvalidCloudEvent, value, specVersion)
		}
	case "time":
		at, err := time.Parse(time.RFC3339, value)
		if err != nil {
			return fmt.Errorf("%w: time is not in RFC 3339", errInvalidCloudEvent)
		}
		c.Time = at
	default:
		c.Extensions[name] = value
	}
	return nil
}
