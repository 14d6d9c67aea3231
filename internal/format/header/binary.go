package header

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// BinaryKey lists the keys whose entries EncodeBinary has encoded, as a JSON array.
const BinaryKey = "millrace_base64"

const base64Prefix = "base64:"

// EncodeBinary replaces each entry of the metadata that the outbox cannot store. The value becomes "base64:" and its encoding. The
// key is encoded in the same way, but only if it needs that, so an encoded partition_key is still the event's key.
func EncodeBinary(msg *message.Message) {
	encoded := message.Metadata{}
	for key, value := range msg.Metadata {
		badKey := key == "" || key == BinaryKey || strings.HasPrefix(key, base64Prefix) || !postgres.IsText(key)
		if !badKey && postgres.IsText(value) {
			continue
		}
		delete(msg.Metadata, key)
		if badKey {
			key = toBase64(key)
		}
		encoded[key] = toBase64(value)
	}
	if len(encoded) == 0 {
		return
	}
	keys, _ := json.Marshal(slices.Sorted(maps.Keys(encoded))) // strings always encode
	maps.Copy(msg.Metadata, encoded)
	msg.Metadata[BinaryKey] = string(keys)
	if uuid, ok := encoded[event.UUIDKey]; ok {
		msg.UUID = uuid
	}
}

// DecodeBinary reverses EncodeBinary. It keeps a value that was replaced on the way, and leaves a message with a malformed list
// unchanged.
func DecodeBinary(msg *message.Message) {
	list, ok := msg.Metadata[BinaryKey]
	if !ok {
		return
	}
	var keys []string
	if json.Unmarshal([]byte(list), &keys) != nil {
		return
	}
	decoded := maps.Clone(msg.Metadata) // a subscriber may share the map between consumers
	delete(decoded, BinaryKey)
	restored := message.Metadata{} // apart, because one entry's key can be the encoded key of another
	for _, key := range keys {
		value, ok := fromBase64(msg.Metadata[key])
		if !ok {
			continue
		}
		if key == event.UUIDKey && msg.UUID == msg.Metadata[key] {
			msg.UUID = value
		}
		if original, ok := fromBase64(key); ok {
			delete(decoded, key)
			key = original
		}
		restored[key] = value
	}
	maps.Copy(decoded, restored)
	msg.Metadata = decoded
}

func toBase64(s string) string { return base64Prefix + base64.StdEncoding.EncodeToString([]byte(s)) }

func fromBase64(s string) (string, bool) {
	encoded, ok := strings.CutPrefix(s, base64Prefix)
	decoded, err := base64.StdEncoding.DecodeString(encoded)
	return string(decoded), ok && err == nil
}
