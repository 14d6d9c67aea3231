// Package envelope opens the envelopes of Watermill's forwarder component.
//
// That component's publisher puts a message and its topic into the payload of another message, which has a random UUID and no
// metadata. Watermill does not export the format. It is messageEnvelope in components/forwarder/envelope.go, and the tests of
// this package use Watermill's own publisher.
package envelope

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
)

// DefaultTopic is the topic to which Watermill sends envelopes unless ForwarderTopic is set.
const DefaultTopic = "forwarder_topic"

// DefaultHandler is the name of the forwarder's handler unless HandlerName is set.
const DefaultHandler = "events_forwarder"

// ErrNone means that a payload is not an envelope.
var ErrNone = errors.New("the payload is not an envelope of Watermill's forwarder")

// envelope has the names, types, tags and order of Watermill's fields, because a user's marshaler may depend on any of them.
type envelope struct {
	DestinationTopic string `json:"destination_topic"`

	UUID     string            `json:"uuid"`
	Payload  []byte            `json:"payload"`
	Metadata map[string]string `json:"metadata"`
}

// Unwrap returns the topic and the message in a JSON envelope. The result is false unless the payload has exactly the four fields
// of an envelope, in any order and with any spacing, as a jsonb column returns them. A payload that does not mention
// destination_topic costs no allocation.
func Unwrap(payload []byte) (topic string, msg *message.Message, ok bool) {
	if !bytes.Contains(payload, []byte(`"destination_topic"`)) {
		return "", nil, false
	}
	var fields map[string]json.RawMessage
	if json.Unmarshal(payload, &fields) != nil || len(fields) != 4 ||
		fields["uuid"] == nil || fields["payload"] == nil || fields["metadata"] == nil {
		return "", nil, false
	}
	topic, msg, err := Decode(payload, json.Unmarshal)
	return topic, msg, err == nil
}

// Decode returns the topic and the message in an envelope of any format. It accepts what Watermill's forwarder accepts, and
// returns ErrNone for the rest. The message's metadata is never nil.
func Decode(payload []byte, unmarshal func([]byte, any) error) (topic string, msg *message.Message, err error) {
	var e envelope
	if err := unmarshal(payload, &e); err != nil {
		return "", nil, fmt.Errorf("%w: %w", ErrNone, err)
	}
	if e.DestinationTopic == "" {
		return "", nil, fmt.Errorf("%w: it names no destination topic", ErrNone)
	}
	msg = message.NewMessage(e.UUID, e.Payload)
	if e.Metadata != nil {
		msg.Metadata = e.Metadata
	}
	return e.DestinationTopic, msg, nil
}
