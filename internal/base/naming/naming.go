// Package naming has the rules for an event_id and for the name of a topic.
package naming

import (
	"errors"
	"fmt"
	"unicode"
	"unicode/utf8"
)

const (
	// MaxIDLength is the longest event_id in bytes.
	MaxIDLength = 255
	// MaxTopicLength is Kafka's limit on a topic name in bytes.
	MaxTopicLength = 249
)

// ErrInvalid is event.ErrInvalid.
var ErrInvalid = errors.New("invalid event")

// ValidateID checks that an event_id can be stored and sent unchanged. It must have 1 to MaxIDLength bytes of valid UTF-8 without
// control characters.
func ValidateID(id string) error {
	switch {
	case id == "":
		return fmt.Errorf("%w: missing event_id", ErrInvalid)
	case len(id) > MaxIDLength:
		return fmt.Errorf("%w: event_id is %d bytes long, the limit is %d", ErrInvalid, len(id), MaxIDLength)
	case !utf8.ValidString(id):
		return fmt.Errorf("%w: event_id is not valid UTF-8", ErrInvalid)
	}
	for _, r := range id {
		if unicode.IsControl(r) {
			return fmt.Errorf("%w: event_id contains the control character %U", ErrInvalid, r)
		}
	}
	return nil
}

// ValidateTopic checks a topic name against Kafka's rules. The name must have 1 to MaxTopicLength of the characters a-z, A-Z,
// 0-9, '.', '_' and '-'. It must not be "." or "..". The error matches ErrInvalid.
func ValidateTopic(topic string) error {
	switch {
	case topic == "":
		return fmt.Errorf("%w: topic is empty", ErrInvalid)
	case topic == "." || topic == "..":
		return fmt.Errorf("%w: topic %q is reserved", ErrInvalid, topic)
	case len(topic) > MaxTopicLength:
		return fmt.Errorf("%w: topic is %d bytes long, the limit is %d", ErrInvalid, len(topic), MaxTopicLength)
	}
	for _, c := range topic {
		legal := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '.' || c == '_' || c == '-'
		if !legal {
			return fmt.Errorf("%w: topic %q has the character %q; use only a-z, A-Z, 0-9, '.', '_' and '-'", ErrInvalid, topic, c)
		}
	}
	return nil
}
