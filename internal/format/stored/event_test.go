package stored_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/stored"
)

func TestMetadataWithATraceparentComesBackExactly(t *testing.T) {
	for name, change := range map[string]event.Attribute{
		"nothing else":     event.Aggregate("order", "1", 1),
		"empty":            event.Meta(event.TraceparentKey, ""),
		"quotes":           event.Meta(event.TraceparentKey, `0","a":"\`),
		"another key":      event.Meta("a", "b"),
		"another spelling": event.Meta(event.VersionKey, "007"),
		"a replaced key":   func(msg *message.Message) { delete(msg.Metadata, event.KindKey); msg.Metadata["a"] = "b" },
	} {
		msg := event.New("x", nil, event.Meta(event.TraceparentKey, "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"), change)
		parsed, err := event.Parse(msg)
		require.NoError(t, err)
		row := stored.New("orders", msg, parsed)
		back, err := row.Message()
		require.NoError(t, err)
		require.Equal(t, msg.Metadata, back.Metadata, name)
	}
}
