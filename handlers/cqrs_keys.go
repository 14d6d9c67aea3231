package handlers

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// CQRSKey returns a marshaler for the buses of Watermill's cqrs, which gives each message the key of its command or event. The messages
// of one key and topic stay in order, and a failing one blocks only its key. T is usually an interface that all your messages implement:
//
//	marshaler := handlers.CQRSKey(cqrs.ProtoMarshaler{}, interface{ GetOrderId() string }.GetOrderId)
//
// The bus returns an error for a value that is neither a T nor a *T. To use a type switch, let key take an any. A message gets no
// key if key returns "".
func CQRSKey[T any](marshaler cqrs.CommandEventMarshaler, key func(T) string) cqrs.CommandEventMarshaler {
	return keyed(marshaler, func(v any, _ *message.Message) (string, error) {
		if value, ok := v.(T); ok {
			return key(value), nil
		}
		if pointer, _ := v.(*T); pointer != nil {
			return key(*pointer), nil
		}
		return "", fmt.Errorf("it does not fit the %T of CQRSKey: add the method, pass a pointer if the method needs one, "+
			"or let that function take an any", key)
	})
}

// CQRSKeyField works like [CQRSKey] for a marshaler that writes JSON objects. The key is the string or number in the first of the named
// fields that is neither missing, null nor empty. Spell each field as in the JSON:
//
//	marshaler := handlers.CQRSKeyField(cqrs.JSONMarshaler{}, "booking_id", "ticket_id")
//
// The bus returns an error for a value that has none of the fields, so a misspelt name shows at once. A message gets no key if the fields
// that it has are null or empty.
func CQRSKeyField(marshaler cqrs.CommandEventMarshaler, field string, others ...string) cqrs.CommandEventMarshaler {
	fields := append([]string{field}, others...)
	return keyed(marshaler, func(_ any, msg *message.Message) (string, error) { return firstField(msg.Payload, fields) })
}

func keyed(marshaler cqrs.CommandEventMarshaler, keyOf func(any, *message.Message) (string, error)) cqrs.CommandEventMarshaler {
	return cqrs.CommandEventMarshalerDecorator{CommandEventMarshaler: marshaler, DecorateFunc: func(v any, msg *message.Message) error {
		key, err := keyOf(v, msg)
		if err != nil {
			return fmt.Errorf("handlers: %T has no key: %w", v, err)
		}
		if key != "" {
			msg.Metadata.Set(event.PartitionKeyKey, key)
		}
		return nil
	}}
}

func firstField(payload []byte, fields []string) (key string, err error) {
	var object map[string]jsontext.Value
	if json.Unmarshal(payload, &object) != nil { // that error could quote the payload
		return "", errors.New("its payload is no JSON object: use CQRSKey instead of CQRSKeyField")
	}
	found := false
	for _, field := range fields {
		value, ok := object[field]
		found = found || ok
		switch kind := value.Kind(); {
		case !ok, kind == jsontext.KindNull:
		case kind == jsontext.KindNumber:
			return string(value), nil
		case kind != jsontext.KindString:
			return "", fmt.Errorf("its field %q is no string or number: name another field, or use CQRSKey", field)
		default:
			if err := json.Unmarshal(value, &key); err != nil || key != "" {
				return key, err
			}
		}
	}
	if !found {
		return "", fmt.Errorf("its JSON has none of the fields %q: add one of its fields to CQRSKeyField, or use CQRSKey", fields)
	}
	return "", nil
}
