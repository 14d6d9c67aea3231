// Package outboxrouter reads the records that Debezium's outbox router makes of other services' tables.
//
// By default, such a record has the row's id in the header "id", its aggregate's id as the key, and its payload as the value. The
// type is sent only if the connector places it in a header or beside the payload. Kafka Connect's JsonConverter may have quoted each
// of these, and put it beside a schema.
package outboxrouter

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"strings"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/format/header"
)

// IDHeader holds the id of the row.
const IDHeader = "id"

// The type is called after its column, or has the alias from Debezium's manual.
const (
	typeColumn = "type"
	typeAlias  = "eventType"
)

// Describe gives the message of such a record its event_id, event_type and partition_key, and the row's payload. It leaves a message
// as it is that has an event_id of its own, so a second call changes nothing.
func Describe(msg *message.Message, d event.Delivery) {
	m := msg.Metadata
	id := ID(d.Topic, m[IDHeader])
	if id == "" || d.Undecodable != nil || header.IsOwnID(m[event.IDKey], d, msg.Payload) {
		return
	}
	msg.UUID, m[event.IDKey] = id, id
	eventType := text(cmp.Or(m[event.TypeKey], m[typeAlias], m[typeColumn]))
	value, exact := withoutSchema(msg.Payload)
	if eventType == "" {
		if inner, beside, ok := withoutType(value); ok {
			value, eventType, exact = inner, beside, false
		}
	}
	if !exact {
		value = unquoted(value)
	}
	msg.Payload = value
	if eventType != "" {
		m[event.TypeKey] = eventType
	}
	if _, taken := m[event.PartitionKeyKey]; !taken && d.Key != nil {
		if key := text(string(d.Key)); utf8.ValidString(key) && !strings.ContainsRune(key, 0) {
			m[event.PartitionKeyKey] = key
		}
	}
}

// ID returns the event_id for the value of IDHeader, or "" if that is empty. A number is unique only in its own table, so it gets
// the topic as a prefix. An id that is no valid event_id is hashed.
func ID(topic, value string) string {
	id := text(value)
	if id == "" {
		return ""
	}
	if strings.Trim(id, "0123456789") == "" {
		id = topic + ":" + id
	}
	if naming.ValidateID(id) != nil {
		hash := sha256.Sum256([]byte(id))
		return "debezium:" + hex.EncodeToString(hash[:16])
	}
	return id
}

// text returns a key or a header as the table has it.
func text(converted string) string {
	value, exact := withoutSchema([]byte(converted))
	var s string
	if !exact && isString(value, &s) {
		return s
	}
	return string(value)
}

// withoutSchema opens {"schema": ..., "payload": ...}, and returns anything else as it is. exact means that the schema has said how
// to decode the payload, so the result is the column's own content.
func withoutSchema(converted []byte) (value []byte, exact bool) {
	fields := object(converted)
	payload := fields["payload"]
	var schema struct{ Type string }
	if len(fields) != 2 || payload == nil || json.Unmarshal(fields["schema"], &schema) != nil || schema.Type == "" {
		return converted, false
	}
	var s string
	switch {
	case string(payload) == "null":
		return nil, true
	case schema.Type == "string" && json.Unmarshal(payload, &s) == nil:
		return []byte(s), true
	case schema.Type == "bytes" && json.Unmarshal(payload, &value) == nil:
		return value, true
	}
	return payload, false
}

// withoutType opens the object in which the router sends the payload when the type is placed beside it.
func withoutType(value []byte) (payload []byte, eventType string, ok bool) {
	fields := object(value)
	for _, name := range []string{typeAlias, typeColumn} {
		if fields["payload"] != nil && json.Unmarshal(fields[name], &eventType) == nil && eventType != "" {
			return fields["payload"], eventType, true
		}
	}
	return nil, "", false
}

// unquoted returns the object or array that a JSON string holds, and anything else as it is.
func unquoted(value []byte) []byte {
	var s string
	if !isString(value, &s) {
		return value
	}
	if content := strings.TrimSpace(s); json.Valid([]byte(s)) && (content[0] == '{' || content[0] == '[') {
		return []byte(s)
	}
	return value
}

// isString reports whether value is a JSON string, and decodes it into s.
func isString(value []byte, s *string) bool {
	return len(value) > 0 && value[0] == '"' && json.Unmarshal(value, s) == nil
}

// object returns the fields of a JSON object, or nil.
func object(value []byte) (fields map[string]json.RawMessage) {
	if len(value) == 0 || value[0] != '{' || json.Unmarshal(value, &fields) != nil {
		return nil
	}
	return fields
}
