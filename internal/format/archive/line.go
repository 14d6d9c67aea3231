package archive

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
)

// These keys name the aggregate of a dead-letter record's event, and the outbox row of a copy that adopt wrote.
const (
	OriginalTypeKey = "original_" + event.AggregateTypeKey
	OriginalIDKey   = "original_" + event.AggregateIDKey
	AdoptedRowKey   = "adopted_row"
)

// KeptKeys lists the metadata that an erased event keeps. These ids connect it to its copies.
var KeptKeys = []string{
	event.IDKey, event.AggregateTypeKey, event.AggregateIDKey, event.OriginalIDKey, event.CorrectsIDKey, OriginalTypeKey, OriginalIDKey, AdoptedRowKey,
	header.PoisonedIDKey, header.CopyPrefixKey, header.PoisonedTopicKey,
}

// Line is the part of an archived event that erasure and refill read.
type Line struct {
	EventID       string  `json:"event_id"`
	Topic         string  `json:"topic"`
	AggregateType string  `json:"aggregate_type"`
	AggregateID   string  `json:"aggregate_id"`
	Payload       *string `json:"payload"`  // as PostgreSQL writes bytea; nil = a tombstone
	Metadata      any     `json:"metadata"` // an object, unless the event was discarded as undecodable
	Receipts      []struct {
		Topic     string    `json:"topic"` // "" = the event's own
		Partition *int32    `json:"kafka_partition"`
		Offset    *int64    `json:"kafka_offset"`
		SentAt    time.Time `json:"sent_at"`
	} `json:"receipts"`
}

// Read decodes a line.
func Read(line []byte) (l Line, err error) {
	if err := json.Unmarshal(line, &l); err != nil {
		return Line{}, fmt.Errorf("line of an event: %w", err)
	}
	return l, nil
}

// Text returns a value of the metadata, or "" if that is no string.
func (l Line) Text(key string) string {
	text, _ := l.member(key).(string)
	return text
}

func (l Line) member(key string) any {
	members, _ := l.Metadata.(map[string]any)
	return members[key]
}

// Erased reports whether the line has lost its content. The mark is an object, which no program can decode as metadata and send.
func (l Line) Erased() bool {
	_, marked := l.member(header.ErasedKey).(map[string]any)
	return marked
}

// Hash returns the SHA-256 of the payload, which an erased event keeps. It returns nil for a tombstone.
func (l Line) Hash() (*string, error) {
	if l.Payload == nil {
		mark, _ := l.member(header.ErasedKey).(map[string]any)
		if hash, ok := mark["sha256"].(string); ok {
			return &hash, nil
		}
		return nil, nil
	}
	payload, err := hex.DecodeString(strings.TrimPrefix(*l.Payload, `\x`))
	if err != nil {
		return nil, fmt.Errorf("payload of event %s: %w", l.EventID, err)
	}
	return new(Checksum(payload)), nil
}

// Erase returns the line that the event would have if it had been erased before it was archived.
func Erase(line []byte) ([]byte, error) {
	l, err := Read(line)
	if err != nil {
		return nil, err
	}
	hash, err := l.Hash()
	if err != nil {
		return nil, err
	}
	metadata := map[string]any{header.ErasedKey: map[string]*string{"sha256": hash}}
	for _, key := range KeptKeys {
		if text, ok := l.member(key).(string); ok {
			metadata[key] = text
		}
	}
	var parts struct {
		Parked map[string]json.RawMessage `json:"parked"`
	}
	if err := json.Unmarshal(line, &parts); err != nil {
		return nil, err
	}
	var columns map[string]json.RawMessage // raw, so that no number loses digits
	if err := json.Unmarshal(line, &columns); err != nil {
		return nil, err
	}
	erased := map[string]any{}
	for name, value := range columns {
		erased[name] = value
	}
	erased["payload"], erased["metadata"] = nil, metadata
	if parts.Parked != nil {
		parts.Parked["first_error"], parts.Parked["last_error"], parts.Parked["metadata_override"] = nil, nil, nil
		erased["parked"] = parts.Parked
	}
	return json.Marshal(erased)
}
