package inbox

// This file converts an event's headers to the jsonb column headers, and back. A header can hold any bytes, but jsonb accepts only
// valid text without NUL. So other names and values are stored in base64:
//
//	{"tenant": "acme", "checksum": {"base64": "AAE="}, "base64:/w==": "this header's name is the byte 0xff"}

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// binaryNamePrefix begins a header name that is stored in base64.
const binaryNamePrefix = "base64:"

// againName is an extra entry among the stored headers. It says that the event has taken effect before, and is now handled again.
// The column handled_before says the same to operators, but a claim reads only the headers.
//
// The entry never reaches a handler. A real header of the same name is stored in base64, so the two cannot be confused.
const againName = "millrace_handled_again"

// binaryValue is the stored form of a header value that is not text.
type binaryValue struct {
	Base64 *[]byte `json:"base64"`
}

// EncodeHeaders returns JSON that PostgreSQL can store as jsonb. DecodeHeaders restores exactly the same bytes.
func EncodeHeaders(headers map[string]string) ([]byte, error) {
	return encodeHeadersWith(headers, postgres.IsText, nil)
}

// encodeHeadersWith uses base64 for each name and value that the function plain refuses. It adds the extra entries as they are.
func encodeHeadersWith(headers map[string]string, plain func(string) bool, extras map[string]any) ([]byte, error) {
	object := make(map[string]any, len(headers))
	maps.Copy(object, extras)
	for name, value := range headers {
		reserved := strings.HasPrefix(name, binaryNamePrefix) || name == againName || name == sourceName // decoding would misread such a name
		if !plain(name) || reserved {
			name = binaryNamePrefix + base64.StdEncoding.EncodeToString([]byte(name))
		}
		if plain(value) {
			object[name] = value
			continue
		}
		b := []byte(value)
		object[name] = binaryValue{Base64: &b}
	}
	return json.Marshal(object)
}

// DecodeHeaders reads the column headers.
func DecodeHeaders(stored []byte) (map[string]string, error) {
	headers, _, err := decodeStoredHeaders(stored)
	return headers, err
}

// extraEntries are the entries of the column that are no headers.
type extraEntries struct {
	again  bool            // againName is present
	source json.RawMessage // the value of sourceName, or nil
}

// decodeStoredHeaders works like DecodeHeaders, and also returns the extra entries.
func decodeStoredHeaders(stored []byte) (headers map[string]string, extras extraEntries, err error) {
	var object map[string]json.RawMessage
	if err := json.Unmarshal(stored, &object); err != nil {
		return nil, extraEntries{}, fmt.Errorf("decode headers: %w", err)
	}
	_, extras.again = object[againName]
	delete(object, againName)
	if entry, ok := object[sourceName]; ok && isSource(entry) {
		extras.source = entry
		delete(object, sourceName)
	}
	headers = make(map[string]string, len(object))
	for name, raw := range object {
		if encoded, ok := strings.CutPrefix(name, binaryNamePrefix); ok {
			b, err := base64.StdEncoding.DecodeString(encoded)
			if err != nil {
				return nil, extraEntries{}, fmt.Errorf("decode header name: %w", err)
			}
			name = string(b)
		}
		value, err := decodeHeader(raw)
		if err != nil {
			return nil, extraEntries{}, fmt.Errorf("decode header %q: %w", name, err)
		}
		headers[name] = value
	}
	return headers, extras, nil
}

func decodeHeader(raw json.RawMessage) (string, error) {
	var value *string
	if err := json.Unmarshal(raw, &value); err == nil && value != nil {
		return *value, nil
	}
	var binary binaryValue
	if err := json.Unmarshal(raw, &binary); err != nil {
		return "", err
	}
	if binary.Base64 == nil {
		return "", errors.New(`neither text nor {"base64": ...}`)
	}
	return string(*binary.Base64), nil
}
