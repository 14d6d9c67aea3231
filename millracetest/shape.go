package millracetest

import (
	"cmp"
	"encoding"
	"encoding/json/v2"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/millrace-go/millrace/internal/format/jsonfield"
)

// shape has the type of each field of a payload by its path, such as $.items[].price.
type shape map[string]string

func shapeOf(payload reflect.Type) shape {
	s := shape{}
	if generated, ok := reflect.Zero(payload).Interface().(proto.Message); ok {
		s.addProto("$", generated.ProtoReflect().Descriptor(), nil)
	} else {
		s.addJSON("$", payload, nil)
	}
	return s
}

// breaks describes each field of recorded that s has lost or retyped.
func (s shape) breaks(recorded shape) (broken []string) {
	for _, path := range slices.Sorted(maps.Keys(recorded)) {
		if now, kept := s[path]; !kept {
			broken = append(broken, fmt.Sprintf("field %s is gone", path))
		} else if now != recorded[path] {
			broken = append(broken, fmt.Sprintf("field %s was %s and is %s", path, recorded[path], now))
		}
	}
	return broken
}

// stableNames gives json.RawMessage, which is an alias, the name that users write and that recorded contracts hold.
func stableNames(text string) string {
	return strings.ReplaceAll(text, "jsontext.Value", "json.RawMessage")
}

// addJSON follows the rules of encoding/json. open lists the types around this one, so that a recursive type ends.
func (s shape) addJSON(path string, t reflect.Type, open []reflect.Type) {
	if t.Name() != "" && slices.Contains(open, t) {
		s[path] = "recursive"
		return
	}
	open = append(open, t)
	switch kind := t.Kind(); {
	case encodesItself(t):
		s[path] = stableNames(t.String())
	case kind == reflect.Pointer:
		s.addJSON(path, t.Elem(), open)
	case kind == reflect.Struct:
		s[path] = "object"
		s.addFields(path, t, open)
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		s[path] = "bytes"
	case kind == reflect.Slice, kind == reflect.Array:
		s[path] = "array"
		s.addJSON(path+"[]", t.Elem(), open)
	case kind == reflect.Map:
		s[path] = "map"
		s.addJSON(path+".*", t.Elem(), open)
	case kind >= reflect.Int && kind <= reflect.Uintptr:
		s[path] = "integer"
	case kind == reflect.Float32, kind == reflect.Float64:
		s[path] = "number"
	default:
		s[path] = kind.String()
	}
}

func encodesItself(t reflect.Type) bool {
	return slices.ContainsFunc([]reflect.Type{
		reflect.TypeFor[json.MarshalerTo](), reflect.TypeFor[json.Marshaler](),
		reflect.TypeFor[encoding.TextAppender](), reflect.TypeFor[encoding.TextMarshaler](),
	}, reflect.PointerTo(t).Implements)
}

func (s shape) addFields(path string, t reflect.Type, open []reflect.Type) {
	var embedded []reflect.Type
	for field := range t.Fields() {
		f := jsonfield.Of(field)
		own := path + "." + f.Name
		switch {
		case f.Omitted, f.Hidden:
		case f.Embedded && f.Type.Kind() == reflect.Struct:
			embedded = append(embedded, f.Type)
		case f.Embedded && f.Type.Kind() == reflect.Map:
			s.addJSON(path+".*", f.Type.Elem(), open)
		case f.Embedded:
			s.addJSON(path+".*", f.Type, open)
		case s[own] == "": // an outer field hides an embedded one
			s.addJSON(own, field.Type, open)
			if f.Quoted {
				s[own] += " in a string"
			}
		}
	}
	for _, inner := range embedded {
		if !slices.Contains(open, inner) {
			s.addFields(path, inner, append(open, inner))
		}
	}
}

// addProto records fields by number, because the binary format has no names.
func (s shape) addProto(path string, message protoreflect.MessageDescriptor, open []protoreflect.FullName) {
	s[path] = cmp.Or(s[path], "message")
	if slices.Contains(open, message.FullName()) {
		return
	}
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		own := fmt.Sprintf("%s.%d", path, field.Number())
		s[own] = field.Kind().String()
		if field.Cardinality() == protoreflect.Repeated {
			s[own] = "repeated " + s[own]
		}
		if field.Message() != nil {
			s.addProto(own, field.Message(), append(open, message.FullName()))
		}
	}
}
