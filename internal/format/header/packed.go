package header

import (
	"encoding/json"
	"errors"
	"maps"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// PackedKey holds the metadata as a JSON object of strings.
const PackedKey = "millrace_metadata"

// ErrMalformedPack describes a message that still has PackedKey after Unpack.
var ErrMalformedPack = errors.New("metadata " + PackedKey + " is not a JSON object of strings")

// Pack returns a message with packed metadata, and leaves msg unchanged. Id, type and key are also kept outside, because
// marshalers and the filters of subscriptions read them.
func Pack(msg *message.Message) (*message.Message, error) {
	for name, value := range msg.Metadata {
		if !utf8.ValidString(name) || !utf8.ValidString(value) {
			return nil, event.Permanent(errors.New("PackMetadata: metadata is not valid UTF-8, so JSON would change it"))
		}
	}
	all, err := json.Marshal(msg.Metadata)
	if err != nil {
		return nil, event.Permanent(err)
	}
	out := message.NewMessage(msg.UUID, msg.Payload)
	out.SetContext(msg.Context())
	out.Metadata[PackedKey] = string(all)
	key := event.PartitionKeyKey
	if _, ok := msg.Metadata[key]; !ok {
		key = event.AggregateIDKey
	}
	for _, name := range []string{event.IDKey, event.TypeKey, key} {
		if value, ok := msg.Metadata[name]; ok {
			out.Metadata[name] = value
		}
	}
	return out, nil
}

// Unpack reverses Pack, and keeps the keys that were added on the way. It leaves a malformed message unchanged. It also decodes the
// bytes that the event's carrier has left encoded.
func Unpack(msg *message.Message) {
	defer DecodeBinary(msg)
	text, ok := msg.Metadata[PackedKey]
	if !ok {
		return
	}
	var inner message.Metadata
	if json.Unmarshal([]byte(text), &inner) != nil || inner == nil {
		return
	}
	all := maps.Clone(msg.Metadata) // a subscriber may share the map between consumers
	delete(all, PackedKey)
	maps.Copy(all, inner)
	msg.Metadata = all
}
