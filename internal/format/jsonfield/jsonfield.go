// Package jsonfield says how encoding/json reads a struct field and its tag. The checks of payloads and of calls' results share it.
package jsonfield

import (
	"encoding/json/jsontext"
	"reflect"
	"slices"
	"strings"
	"unicode"
)

// Field is a struct field as encoding/json sees it.
type Field struct {
	Name string       // of the member, unless the field is Embedded
	Type reflect.Type // without one level of pointer

	Omitted  bool // its tag is "-"
	Hidden   bool // it is unexported, and promotes no fields
	Embedded bool // its members are those of the object around it: Type is a struct, a map or jsontext.Value
	Quoted   bool // its value is written inside a string
	Refused  bool // it has the option format, so its struct can be neither encoded nor decoded
}

// Of describes a field.
func Of(field reflect.StructField) Field {
	tag := field.Tag.Get("json")
	given, rest, _ := strings.Cut(tag, ",")
	options := strings.Split(rest, ",")
	f := Field{Name: validName(given), Type: field.Type, Omitted: tag == "-"}
	if f.Type.Kind() == reflect.Pointer && f.Type.Name() == "" {
		f.Type = f.Type.Elem()
	}
	kind := f.Type.Kind()
	promotes := field.Anonymous && kind == reflect.Struct
	f.Hidden = !field.IsExported() && !promotes
	f.Quoted = slices.Contains(options, "string") && (kind >= reflect.Bool && kind <= reflect.Float64 || kind == reflect.String)
	f.Refused = slices.ContainsFunc(options, func(option string) bool { return strings.HasPrefix(option, "format:") })
	if f.Name == "" {
		f.Name, f.Embedded = field.Name, promotes || slices.Contains(options, "embed") && hasMembers(f.Type)
	}
	return f
}

// validName returns the name of a tag, or "". If the name has a quote or a backslash, only an identifier at its start counts.
func validName(name string) string {
	if !strings.ContainsAny(name, "\\'\"`") {
		return name
	}
	identifier := name[:strings.IndexFunc(name, func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsNumber(r) })]
	if strings.IndexFunc(identifier, unicode.IsNumber) == 0 {
		return ""
	}
	return identifier
}

func hasMembers(t reflect.Type) bool {
	return t.Kind() == reflect.Struct || t.Kind() == reflect.Map && t.Key().Kind() == reflect.String || t == reflect.TypeFor[jsontext.Value]()
}
