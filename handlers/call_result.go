package handlers

import (
	"bytes"
	"encoding"
	"encoding/json/v2"
	"fmt"
	"reflect"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/jsonfield"
)

func encodeResult[R any](step string, result R) ([]byte, error) {
	switch plain := any(&result).(type) {
	case *[]byte:
		return *plain, nil
	case *struct{}:
		return nil, nil
	}
	outcome, err := Event[R]{}.codec().Marshal(result)
	if err != nil {
		return nil, event.Permanent(fmt.Errorf("handlers: call %s was made, but its result cannot be stored: %w", step, err))
	}
	return outcome, nil
}

func decodeResult[R any](step string, outcome []byte) (result R, err error) {
	switch plain := any(&result).(type) {
	case *[]byte:
		*plain = bytes.Clone(outcome) // a retry gets the same outcome
		return result, nil
	case *struct{}:
		return result, nil
	}
	if result, err = (Event[R]{}).codec().Unmarshal(outcome); err != nil {
		return result, event.Permanent(fmt.Errorf("handlers: the recorded outcome of call %s: %w: deploy a result type that fits it, and replay the event", step, err))
	}
	return result, nil
}

// checkResult returns an error if then would not get all of a result.
func checkResult[R any](step string) error {
	if isProto[R]() {
		return nil
	}
	if lost := lostInJSON(reflect.TypeFor[R](), map[reflect.Type]bool{}); lost != "" {
		return fmt.Errorf("call %s returns %s, but JSON cannot keep %s: use a type that JSON keeps, or tag the field `json:\"-\"` if you do not need it",
			step, nameOf[R](), lost)
	}
	return nil
}

// lostInJSON names the first part of a type that does not come back from JSON, or returns "".
func lostInJSON(t reflect.Type, seen map[reflect.Type]bool) string {
	if seen[t] || decodesItself(t) {
		return ""
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return t.String()
	case reflect.Interface:
		if t.NumMethod() > 0 {
			return "the interface " + t.String()
		}
	case reflect.Map:
		if !isJSONKey(t.Key()) {
			return "the keys of " + t.String()
		}
		return lostInJSON(t.Elem(), seen)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return lostInJSON(t.Elem(), seen)
	case reflect.Struct:
		for field := range t.Fields() {
			switch f := jsonfield.Of(field); {
			case f.Omitted || field.Name == "_" || field.Type.Size() == 0:
				continue
			case f.Hidden || !field.IsExported() && field.Type.Kind() == reflect.Pointer: // the decoder cannot set that pointer
				return fmt.Sprintf("the unexported field %s of %s", field.Name, t)
			case f.Refused:
				return fmt.Sprintf("the field %s of %s, whose tag has the option format", field.Name, t)
			}
			if lost := lostInJSON(field.Type, seen); lost != "" {
				return lost
			}
		}
	}
	return ""
}

// isJSONKey reports whether encoding/json encodes and decodes this type as a map key.
func isJSONKey(t reflect.Type) bool {
	if kind := t.Kind(); kind == reflect.String || kind >= reflect.Int && kind <= reflect.Float64 {
		return true
	}
	encodes := t.Implements(reflect.TypeFor[encoding.TextMarshaler]()) || t.Implements(reflect.TypeFor[encoding.TextAppender]())
	return encodes && reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

func decodesItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(reflect.TypeFor[json.UnmarshalerFrom]()) || p.Implements(reflect.TypeFor[json.Unmarshaler]()) ||
		p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}
