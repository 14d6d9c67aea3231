package inbox

// This file stores an event's header.Source as an entry among its headers. So no further role can read the Source, and it is
// removed when the event is done or erased.

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/millrace-go/millrace/internal/format/header"
)

// sourceName is the entry's name. The entry never reaches a handler. A real header of the same name is stored in base64.
const sourceName = "millrace_source"

// storedSource is the entry's value.
type storedSource struct {
	// Blank makes 0.14.0 read the entry as an empty header. That release can deliver and give up the event too.
	Blank string `json:"base64"`

	Headers   json.RawMessage `json:"headers"` // in the form of the column
	Value     []byte          `json:"value"`   // null for a tombstone, and with IsPayload
	IsPayload bool            `json:"is_payload"`
}

// encodeSource returns the entry for an event with that payload. plain is as in encodeHeadersWith.
func encodeSource(source *header.Source, payload []byte, plain func(string) bool) (storedSource, error) {
	headers, err := encodeHeadersWith(source.Headers, plain, nil)
	if bytes.Equal(source.Value, payload) && (source.Value == nil) == (payload == nil) {
		return storedSource{Headers: headers, IsPayload: true}, err
	}
	return storedSource{Headers: headers, Value: source.Value}, err
}

// DecodeSource returns the Source in the column headers of a row with that payload, or nil if the row has none.
func DecodeSource(stored, payload []byte) (*header.Source, error) {
	_, extras, err := decodeStoredHeaders(stored)
	if err != nil {
		return nil, err
	}
	return extras.sourceFor(payload)
}

// sourceFor returns the Source of a row with that payload, or nil if the row has none.
func (x extraEntries) sourceFor(payload []byte) (*header.Source, error) {
	if x.source == nil {
		return nil, nil
	}
	var stored storedSource
	if err := json.Unmarshal(x.source, &stored); err != nil {
		return nil, fmt.Errorf("decode %s: %w", sourceName, err)
	}
	headers, err := DecodeHeaders(stored.Headers)
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", sourceName, err)
	}
	if stored.IsPayload {
		stored.Value = payload
	}
	return &header.Source{Value: stored.Value, Headers: headers}, nil
}

// isSource tells the entry from a real header of its name, which 0.14.0 stores without base64.
func isSource(entry json.RawMessage) bool {
	var members struct{ Headers json.RawMessage }
	return json.Unmarshal(entry, &members) == nil && members.Headers != nil
}
