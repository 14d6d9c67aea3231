package handlers

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/format/jsonfield"
)

// maxPathBytes bounds the search in a field's path, whose length the payload decides.
const maxPathBytes = 1000

// withoutContent replaces a JSON decoding error of the user's code, because its text may quote the payload. into is as in place.
func withoutContent(err error, into reflect.Type) error {
	if errors.As(err, new(*json.SyntaxError)) || errors.As(err, new(*json.UnmarshalTypeError)) {
		return errors.New(place(err, into))
	}
	return err
}

// place says where decoding into a type failed. The decoder's own text may quote the payload. into is nil if the type is unknown.
func place(err error, into reflect.Type) string {
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Sprintf("invalid JSON at byte %d", syntax.Offset)
	}
	if kind, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		names, _ := declaredNames(into, kind.Field[:min(len(kind.Field), maxPathBytes)])
		if len(names) == 0 {
			return fmt.Sprintf("a value does not fit %s, at byte %d", kind.Type, kind.Offset)
		}
		return fmt.Sprintf("field %q does not fit %s, at byte %d", strings.Join(names, "."), kind.Type, kind.Offset)
	}
	return fmt.Sprintf("%T", err)
}

// declaredNames returns the struct fields on the path of a decoder's error, and whether t has the path.
// Each name comes from t, because the path also holds the payload's map keys.
func declaredNames(t reflect.Type, path string, embedding ...reflect.Type) (names []string, found bool) {
	if t == nil || path == "" || slices.Contains(embedding, t) {
		return nil, path == ""
	}
	switch t.Kind() {
	case reflect.Pointer:
		return declaredNames(t.Elem(), path, embedding...)
	case reflect.Slice, reflect.Array, reflect.Map:
		for !found && embedding == nil { // a key may contain dots
			_, path, _ = strings.Cut(path, ".")
			names, found = declaredNames(t.Elem(), path)
		}
	case reflect.Struct:
		for field := range t.Fields() {
			f := jsonfield.Of(field)
			name := f.Name
			if n := len(name); len(path) >= n && strings.EqualFold(path[:n], name) && (len(path) == n || path[n] == '.') {
				if inner, ok := declaredNames(field.Type, strings.TrimPrefix(path[n:], ".")); ok {
					return append([]string{name}, inner...), true
				}
			}
			if f.Embedded { // a later field may still hide the embedded one
				if inner, ok := declaredNames(field.Type, path, append(embedding, t)...); ok {
					names, found = append([]string{name}, inner...), true
				}
			}
		}
	}
	return names, found
}
