package input

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/millrace-go/millrace/internal/format/usertext"
)

const maxFields = 100_000

// CheckJSON explains why text is not one JSON value in UTF-8. The text begins on the given line of its file. The error quotes
// one character at most, because a payload may be confidential.
func CheckJSON(text []byte, line int) error {
	if err := usertext.UTF8(text, line); err != nil || json.Valid(text) {
		return err
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return errors.New("not JSON: the file is empty")
	}
	err := json.Unmarshal(text, new(struct{}))
	syntax, ok := errors.AsType[*json.SyntaxError](err)
	if !ok {
		return err
	}
	at := max(int(syntax.Offset)-1, 0)
	for at > 0 && !utf8.RuneStart(text[at]) { // the offset lies behind the whole character
		at--
	}
	return fmt.Errorf("not JSON at %s: %w", usertext.Place(text, line, at), syntax)
}

// Fields checks that the record is a JSON object, and splits it like Object.
func (r Record) Fields() (map[string]json.RawMessage, error) {
	if r.Err != nil {
		return nil, r.Err
	}
	if !bytes.HasPrefix(r.Text, []byte("{")) {
		return nil, errors.New("not a JSON object: write one {...} a line in UTF-8, or begin a comment with #")
	}
	if err := CheckJSON(r.Text, r.Line); err != nil {
		return nil, err
	}
	return Object(r.Text)
}

// Object splits valid JSON into its raw fields. Unlike json.Unmarshal, it is case-sensitive and refuses duplicate names.
func Object(text []byte) (map[string]json.RawMessage, error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	if start, err := decoder.Token(); err != nil || start != json.Delim('{') {
		return nil, errors.New(`not a JSON object: write {"name": "value"}`)
	}
	fields := map[string]json.RawMessage{}
	for decoder.More() {
		token, err := decoder.Token()
		if err != nil {
			return nil, err
		}
		name, _ := token.(string)
		if _, twice := fields[name]; twice {
			return nil, fmt.Errorf("field %s is there twice: remove one", usertext.Quote(name))
		}
		if len(fields) == maxFields {
			return nil, fmt.Errorf("more than %d fields: check that it is the right file", maxFields)
		}
		var value json.RawMessage
		if err := decoder.Decode(&value); err != nil {
			return nil, err
		}
		fields[name] = value
	}
	return fields, nil
}

// String reads a field that must be a string.
func String(name string, value json.RawMessage) (string, error) {
	var text string
	if json.Unmarshal(value, &text) != nil || value[0] != '"' {
		return "", fmt.Errorf(`%s must be a string, such as "4711", but is %s`, name, Describe(value))
	}
	if LoneSurrogate(value) {
		return "", fmt.Errorf("%s: escapes half a character (a lone surrogate): write the whole character", name)
	}
	return text, nil
}

// Whole reads a field that must be a whole number. Spreadsheets also write 1 as 1.0 or "1".
func Whole(value json.RawMessage) (int64, error) {
	return usertext.Whole(strings.Trim(string(value), `"`))
}

// Describe returns a short value as typed, and the kind of any other.
func Describe(value json.RawMessage) string {
	switch {
	case value[0] == '{':
		return "an object"
	case value[0] == '[':
		return "an array"
	case len(value) > 60:
		return fmt.Sprintf("a value of %d bytes", len(value))
	}
	return string(value)
}

// LoneSurrogate says whether a value that json.Valid accepts escapes half a character, as in "\ud800". encoding/json would put U+FFFD
// in its place, and two different texts could become one.
func LoneSurrogate(value []byte) bool {
	return !jsontext.Value(bytes.ToValidUTF8(value, []byte("?"))).IsValid(jsontext.AllowDuplicateNames(true))
}
