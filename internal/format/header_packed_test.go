package format_test

import (
	"testing"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
)

func FuzzUnpackReversesPack(f *testing.F) {
	f.Add("tenant", "a\n\"<b>")
	f.Add(event.PartitionKeyKey, "")
	f.Add(header.PackedKey, `{"a":1}`)
	f.Add("binary", "\xff")
	f.Fuzz(func(t *testing.T, name, value string) {
		header.Unpack(&message.Message{Metadata: message.Metadata{header.PackedKey: value}})
		msg := event.New("order.paid", nil, event.Aggregate("order", "1", 1))
		msg.Metadata[name] = value
		sent, err := header.Pack(msg)
		if !utf8.ValidString(name) || !utf8.ValidString(value) {
			require.True(t, event.IsPermanent(err))
			return
		}
		require.NoError(t, err)
		require.Len(t, sent.Metadata, 4)
		want, _ := event.Key(msg)
		key, _ := event.Key(sent)
		require.Equal(t, want, key)
		header.Unpack(sent)
		require.Equal(t, msg.Metadata, sent.Metadata)
	})
}
