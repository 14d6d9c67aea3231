// Package stored converts between a message and its row in the outbox, and decodes rows as the database sends them.
package stored

import (
	"bytes"
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/process/logkeys"
)

const (
	// NameKey is where Watermill's cqrs marshalers put the name of an event.
	NameKey = "name"
	// adoptedRowKey marks a poison or requeued message that the command adopt has written. Its metadata has the id of the
	// original.
	adoptedRowKey = "adopted_row"
)

// Event is one row of the outbox.
//
// The message's metadata is derived from the columns and then corrected by the JSON object in Metadata. A string there sets a
// key, and null removes one. So a value is usually stored once, and the published metadata still comes back exactly. That
// includes cases that a column cannot express, such as "007" for 7, or an absent key that has a default.
//
// The message UUID comes back as the event_id, unless the metadata has event.UUIDKey.
type Event struct {
	Shard            int16
	EventID          string
	Topic            string
	Kind             string
	AggregateType    string // "", "" and 0 = null: no aggregate
	AggregateID      string
	AggregateVersion int64
	EventType        string
	EventVersion     int
	Tenant           string         // "" = null
	PartitionKey     sql.NullString // the record key
	Payload          []byte         // nil = null: a tombstone
	Metadata         []byte         // nil or {} = no corrections
	DeliverAt        time.Time      // zero = null: send at once; Metadata keeps the original text
	CreatedAt        time.Time
}

// New splits an event into its columns. e is the parsed view of msg.
func New(topic string, msg *message.Message, e event.Event) Event {
	s := Event{
		EventID:          e.ID,
		Topic:            topic,
		Kind:             e.Kind,
		AggregateType:    e.AggregateType,
		AggregateID:      e.AggregateID,
		AggregateVersion: e.AggregateVersion,
		EventType:        e.Type,
		EventVersion:     e.Version,
		Tenant:           e.Tenant,
		PartitionKey:     sql.NullString{String: e.PartitionKey, Valid: e.HasPartitionKey},
		Payload:          msg.Payload,
		DeliverAt:        e.DeliverAt,
	}
	if s.EventType == "" {
		s.EventType = msg.Metadata[NameKey]
	}
	spelt := make(message.Metadata, len(msg.Metadata))
	s.spell(spelt)
	changed := make([]string, 0, 8)
	for key, value := range msg.Metadata {
		if there, ok := spelt[key]; !ok || there != value {
			changed = append(changed, key)
		}
	}
	for key := range spelt {
		if _, ok := msg.Metadata[key]; !ok && key != event.IDKey {
			changed = append(changed, key)
		}
	}
	s.Metadata = encodeChanges(changed, msg.Metadata)
	return s
}

// encodeChanges returns the JSON object of these keys, with null for a key that the metadata lacks. Without keys, it returns nil.
// json.Marshal of a map has the same result, but allocates twice for each key.
func encodeChanges(keys []string, metadata message.Metadata) []byte {
	if len(keys) == 0 {
		return nil
	}
	slices.Sort(keys)
	object := append(make([]byte, 0, 128), '{')
	for _, key := range keys {
		object = append(appendString(object, key), ':')
		if value, ok := metadata[key]; ok {
			object = append(appendString(object, value), ',')
		} else {
			object = append(object, "null,"...)
		}
	}
	object[len(object)-1] = '}'
	return object
}

func appendString(object []byte, text string) []byte {
	if strings.ContainsAny(text, `"\<>&`) || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
		escaped, _ := json.Marshal(text) // a string always encodes
		return append(object, escaped...)
	}
	return append(append(append(object, '"'), text...), '"')
}

// Message rebuilds the published message. Relays call it for every event, so it must be fast.
func (s *Event) Message() (*message.Message, error) {
	msg := message.NewMessage(s.EventID, s.Payload)
	changed := len(s.Metadata) > len("{}")
	// A map holds eight keys before it grows: the seven usual ones and one more, such as traceparent.
	if changed && (bytes.IndexByte(s.Metadata, ',') >= 0 || s.Tenant != "" || s.PartitionKey.String != s.AggregateID) {
		msg.Metadata = make(message.Metadata, 16) // one allocation instead of growing
	}
	s.spell(msg.Metadata)
	if !changed {
		return msg, nil
	}
	err := change(msg.Metadata, string(s.Metadata))
	if s.isNamedBy(msg.Metadata) {
		msg.UUID = header.UUID(msg.Metadata, msg.Metadata[event.IDKey])
	}
	return msg, err
}

// IsRowOf reports whether msg can be a result of Message.
func (s *Event) IsRowOf(msg *message.Message) bool {
	free := msg.UUID == msg.Metadata[event.UUIDKey] // such a UUID may be the id of another row
	return s.isNamedBy(msg.Metadata) || msg.UUID == s.EventID && !free
}

// isNamedBy is false for the row's own metadata only if SQL has overridden its event_id there.
func (s *Event) isNamedBy(metadata message.Metadata) bool {
	return metadata[event.IDKey] == s.EventID || metadata[adoptedRowKey] == s.EventID
}

// Erased reports whether the event has lost its content. Its mark is an object, so Message fails, also in older programs. The
// metadata is what the row still has.
func (s *Event) Erased() (metadata message.Metadata, erased bool) {
	var members map[string]any
	if s.Payload != nil || json.Unmarshal(s.Metadata, &members) != nil {
		return nil, false
	}
	if _, erased = members[header.ErasedKey].(map[string]any); !erased {
		return nil, false
	}
	metadata = message.Metadata{header.ErasedKey: "true"}
	s.spell(metadata)
	for key, value := range members {
		if text, ok := value.(string); ok {
			metadata[key] = text
		}
	}
	return metadata, true
}

// change applies the JSON object from the column metadata.
func change(metadata message.Metadata, object string) error {
	if plainChange(metadata, object) {
		return nil
	}
	var changes map[string]*string
	if err := json.Unmarshal([]byte(object), &changes); err != nil {
		return fmt.Errorf("column metadata: %w", err)
	}
	Apply(metadata, changes)
	return nil
}

// Apply sets each key of changes in the metadata. A nil value removes the key.
func Apply(metadata message.Metadata, changes map[string]*string) {
	for key, value := range changes {
		if value == nil {
			delete(metadata, key)
		} else {
			metadata[key] = *value
		}
	}
}

// plainChange is the fast path of change, for objects without escapes, where each string ends at the next quote. It returns false
// for any other object, and may have applied some changes by then.
func plainChange(metadata message.Metadata, object string) bool {
	if strings.IndexByte(object, '\\') >= 0 {
		return false
	}
	for {
		_, rest, more := strings.Cut(object, `"`)
		if !more {
			return true
		}
		key, rest, _ := strings.Cut(rest, `"`)
		rest = strings.TrimLeft(rest, ": ")
		if after, null := strings.CutPrefix(rest, "null"); null {
			delete(metadata, key)
			object = after
			continue
		}
		quoted, text := strings.CutPrefix(rest, `"`)
		if !text {
			return false
		}
		metadata[key], object, _ = strings.Cut(quoted, `"`)
	}
}

// spell sets the metadata keys that are derived from columns.
func (s *Event) spell(metadata message.Metadata) {
	metadata[event.IDKey] = s.EventID
	metadata[event.KindKey] = s.Kind
	metadata[event.VersionKey] = strconv.Itoa(s.EventVersion)
	if s.EventType != "" {
		metadata[event.TypeKey] = s.EventType
	}
	if s.AggregateType != "" {
		metadata[event.AggregateTypeKey] = s.AggregateType
		metadata[event.AggregateIDKey] = s.AggregateID
		metadata[event.AggregateVersionKey] = strconv.FormatInt(s.AggregateVersion, 10)
	}
	if s.Tenant != "" {
		metadata[event.TenantKey] = s.Tenant
	}
	// The aggregate id is the key of an event that was given none.
	if s.PartitionKey.Valid && s.PartitionKey.String != s.AggregateID {
		metadata[event.PartitionKeyKey] = s.PartitionKey.String
	}
}

// LogFields names the event in a log line. The writer calls it for every event, so it finds two values without decoding
// the metadata. A valid traceparent and a usual UUID need no escapes in JSON.
func (s *Event) LogFields() watermill.LogFields {
	after := func(name string) string {
		_, rest, _ := bytes.Cut(s.Metadata, []byte(name))
		_, rest, _ = bytes.Cut(rest, []byte(`"`))
		value, _, _ := bytes.Cut(rest, []byte(`"`))
		return string(value)
	}
	return logkeys.Event{
		ID: s.EventID, Topic: s.Topic, AggregateType: s.AggregateType, AggregateID: s.AggregateID,
		Traceparent: after(`"` + event.TraceparentKey + `":`), UUID: after(`"` + event.UUIDKey + `":`),
	}.Fields()
}

// MetadataText returns the value of the column metadata for an INSERT.
func (s *Event) MetadataText() string {
	if s.Metadata == nil {
		return "{}"
	}
	return string(s.Metadata)
}
