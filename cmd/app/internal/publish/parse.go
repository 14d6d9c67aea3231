package publish

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/usertext"
)

// fileEvent is an event as its file has it.
type fileEvent struct {
	line    int
	place   uint32 // among the records of the file, from 1
	derived bool   // the file gives no event_id
	repeat  uint32 // how many equal events without an event_id came before
	msg     *message.Message
	digest  digest
}

// content is the start of the digest. Two contents that share it are counted together, and still get different ids.
func (e *fileEvent) content() uint64 { return binary.BigEndian.Uint64(e.digest[:]) }

// metadataFields are the fields of a line that become metadata of the same name.
var metadataFields = []string{
	event.IDKey, event.TypeKey, event.VersionKey, event.AggregateTypeKey, event.AggregateIDKey, event.AggregateVersionKey, event.DeliverAtKey,
}

// maxMistakes is how many mistakes of one line are named.
const maxMistakes = 5

// parse returns the event of a record. After an error, only its line is valid. The payload keeps its bytes.
func parse(record input.Record, maxBytes int) (*fileEvent, error) {
	e := &fileEvent{line: record.Line, derived: true}
	fields, err := record.Fields()
	if err != nil {
		return e, err
	}
	e.msg = event.New("", nil)
	delete(e.msg.Metadata, event.TypeKey)
	var errs []error
	if e.msg.Payload, err = takePayload(fields); err != nil {
		errs = append(errs, err)
	} else if size := len(e.msg.Payload); size > maxBytes {
		errs = append(errs, fmt.Errorf("payload has %d bytes, the limit is %d: shorten it, or raise the broker's limit for the topic and for its "+
			"dead-letter topic (TOPIC.dlq by default), and then kafka.max_message_bytes", size, maxBytes))
	}
	if isRecord(fields) {
		if err := e.setRecord(fields); err != nil {
			errs = append(errs, err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if err := e.setField(name, fields[name]); err != nil {
			if errs = append(errs, err); len(errs) == maxMistakes {
				break
			}
		}
	}
	if err := errors.Join(errs...); err != nil {
		return e, err
	}
	if _, err := event.Parse(e.msg); err != nil {
		return e, err
	}
	if e.derived {
		delete(e.msg.Metadata, event.IDKey)
	}
	e.digest = eventDigest(e.msg)
	return e, nil
}

func (e *fileEvent) setField(name string, value json.RawMessage) error {
	switch {
	case name != "metadata" && !slices.Contains(metadataFields, name):
		return unknownField(name)
	case string(value) == "null": // exports write an empty column this way
		return nil
	case name == "metadata":
		return e.setMetadata(value)
	case name == event.VersionKey, name == event.AggregateVersionKey:
		n, err := input.Whole(value)
		if err != nil || n < 1 {
			return fmt.Errorf("%s: not a positive whole number: replace %s with a number such as 1", name, input.Describe(value))
		}
		e.msg.Metadata.Set(name, strconv.FormatInt(n, 10))
		return nil
	}
	text, err := input.String(name, value)
	if err != nil {
		return err
	}
	switch name {
	case event.IDKey:
		e.derived, e.msg.UUID = false, text
	case event.DeliverAtKey:
		if _, err := time.Parse(time.RFC3339, text); err != nil {
			at, err := usertext.Time(text)
			if err != nil {
				return fmt.Errorf("%s %s is not a time: %w", name, usertext.Quote(text), err)
			}
			text = at.Format(time.RFC3339Nano)
		}
	}
	e.msg.Metadata.Set(name, text)
	return nil
}

var separators = strings.NewReplacer("_", "", " ", "")

func unknownField(name string) error {
	for _, known := range append([]string{"payload", "metadata"}, metadataFields...) {
		if separators.Replace(usertext.Name(name)) == separators.Replace(known) {
			return fmt.Errorf("unknown field %s: write %q", usertext.Quote(name), known)
		}
	}
	return fmt.Errorf("unknown field %s: move it into payload or metadata", usertext.Quote(name))
}

func (e *fileEvent) setMetadata(value json.RawMessage) error {
	fields, err := input.Object(value)
	if err != nil {
		return fmt.Errorf("metadata: %w", err)
	}
	if input.LoneSurrogate(value) {
		return errors.New("metadata: escapes half a character (a lone surrogate): write the whole character")
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		text, err := input.String("metadata."+key, fields[key])
		if err != nil {
			return err
		}
		if slices.Contains(metadataFields, key) {
			return fmt.Errorf("metadata.%s: has a field of its own: move it out of metadata", key)
		}
		e.msg.Metadata.Set(key, text)
	}
	return nil
}
