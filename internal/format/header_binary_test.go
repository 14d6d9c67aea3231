package format_test

import (
	"maps"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

func FuzzBinaryMetadataIsStorableAndReturns(f *testing.F) {
	f.Add("schema", "\x00\x07", "text", "base64:YQ==")
	f.Add("", "a", "\xff", "b")
	f.Add("\xff", "a", "base64:/w==", "b")
	f.Add(header.BinaryKey, `["a"]`, "a", "base64:YQ==")
	f.Fuzz(func(t *testing.T, key, value, otherKey, otherValue string) {
		want := message.Metadata{key: value, otherKey: otherValue}
		msg := &message.Message{Metadata: maps.Clone(want)}
		header.DecodeBinary(&message.Message{Metadata: want}) // any list is safe, and leaves the shared map alone
		header.EncodeBinary(msg)
		for key, value := range msg.Metadata {
			require.True(t, key != "" && postgres.IsText(key) && postgres.IsText(value))
		}
		header.DecodeBinary(msg)
		require.Equal(t, want, msg.Metadata)
	})
}

func TestABinaryUUIDIsStorableAndReturns(t *testing.T) {
	msg := &message.Message{UUID: "\xff", Metadata: message.Metadata{event.UUIDKey: "\xff"}}
	header.EncodeBinary(msg)
	require.False(t, header.HasCopiedUUID(msg.Metadata, msg.UUID), "the outbox would drop it")
	header.Unpack(msg)
	require.Equal(t, "\xff", msg.UUID)
}
