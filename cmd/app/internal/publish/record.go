package publish

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"

	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/format/usertext"
)

// isRecord reports whether "consume", "dlq export" or "dlq show" wrote the line. It has headers instead of metadata.
func isRecord(fields map[string]json.RawMessage) bool {
	return fields["headers"] != nil && fields["topic"] != nil
}

// history lists the fields of a record that say where it was and how it failed. They are not part of the event.
var history = strings.Fields(`topic partition offset time record_time consumer state attempts deaths replays error_class fingerprint first_error
	last_error stack owner created_at updated_at due_at running corrected_by replay_id payload_bytes tombstone`)

// setRecord takes the headers and the key of a record, and removes all of a record's own fields.
func (e *fileEvent) setRecord(fields map[string]json.RawMessage) error {
	err := e.setHeaders(fields)
	if err == nil {
		err = e.setKey(fields)
	}
	if string(fields["state"]) == `"done"` || e.msg.Metadata[header.ErasedKey] != "" { // its null payload is no tombstone
		err = errors.New("the event was handled or erased, so this line has no content: remove the line")
	}
	for _, name := range append([]string{"headers", "key", "key_base64"}, history...) {
		delete(fields, name)
	}
	return err
}

func (e *fileEvent) setHeaders(fields map[string]json.RawMessage) error {
	if string(fields[event.IDKey]) == `""` { // the record had none
		delete(fields, event.IDKey)
	}
	if isNull(fields["headers"]) {
		return nil
	}
	headers, err := input.Object(fields["headers"])
	if err != nil {
		return fmt.Errorf("headers: %w", err)
	}
	delete(headers, wkafka.UUIDHeaderKey) // the publisher adds it
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		value, err := recordText("header "+usertext.Quote(name), headers[name])
		if err != nil {
			return err
		}
		if name == event.IDKey {
			if id, err := recordText(name, fields[name]); !isNull(fields[name]) && (err != nil || id != value) {
				return errors.New("event_id differs from the header event_id: remove one of them")
			}
			e.derived, e.msg.UUID = false, value
		}
		e.msg.Metadata.Set(name, value)
	}
	return nil
}

// setKey keeps the record on its key, even if the headers would give another.
func (e *fileEvent) setKey(fields map[string]json.RawMessage) error {
	value := fields["key"]
	if encoded := fields["key_base64"]; !isNull(encoded) {
		value = slices.Concat([]byte(`{"base64":`), encoded, []byte("}"))
	}
	if isNull(value) {
		return nil
	}
	key, err := recordText("key", value)
	if given, keyed := event.Key(e.msg); err == nil && (!keyed || given != key) {
		e.msg.Metadata.Set(event.PartitionKeyKey, key)
	}
	return err
}

// recordText reads a string, {"base64": ...}, or null for an empty header. A key or header must be text.
func recordText(name string, value json.RawMessage) (string, error) {
	if isNull(value) {
		return "", nil
	}
	if value[0] != '{' {
		return input.String(name, value)
	}
	members, err := input.Object(value)
	if err != nil || len(members) != 1 || isNull(members["base64"]) {
		return "", fmt.Errorf(`%s must be a string or {"base64": "..."}`, name)
	}
	decoded, err := fromBase64(name, members["base64"])
	if err == nil && (!utf8.Valid(decoded) || slices.Contains(decoded, 0)) {
		err = fmt.Errorf("%s is not text, so the outbox cannot store it: replace or remove it", name)
	}
	return string(decoded), err
}

func fromBase64(name string, value json.RawMessage) ([]byte, error) {
	text, err := input.String(name, value)
	if err != nil {
		return nil, err
	}
	decoded, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, fmt.Errorf("%s is not base64: %w", name, err)
	}
	return decoded, nil
}

// takePayload returns the payload of any line, or nil for a tombstone, and removes its fields.
func takePayload(fields map[string]json.RawMessage) ([]byte, error) {
	plain, encoded, raw := fields["payload"], fields["payload_base64"], fields["raw_base64"]
	for _, name := range []string{"payload", "payload_base64", "raw_base64"} {
		delete(fields, name)
	}
	switch {
	case plain == nil && encoded == nil:
		return nil, errors.New("payload: missing: add it, or write null for a tombstone")
	case !isNull(plain) && !isNull(encoded):
		return nil, errors.New("payload and payload_base64 are both set: remove one")
	case !isNull(encoded):
		return fromBase64("payload_base64", encoded)
	case plain != nil && !isNull(raw):
		exact, err := fromBase64("raw_base64", raw)
		if err != nil || samePayload(exact, plain) { // otherwise a person has edited the payload
			return exact, err
		}
	}
	consumed := isRecord(fields) && fields["time"] != nil // "consume" marks a tombstone, so its null alone is a payload
	if isNull(plain) && (!consumed || fields["tombstone"] != nil) {
		return nil, nil
	}
	return plain, nil
}

func isNull(value json.RawMessage) bool { return value == nil || string(value) == "null" }
