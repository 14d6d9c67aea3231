package format_test

import (
	"maps"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
)

func TestAFollowUpLosesOnlyADelayThatItHasCopied(t *testing.T) {
	handled := message.Metadata{event.DeliverAtKey: "noon", delay.DelayedUntilKey: "noon", delay.DelayedForKey: "1h"}
	kept := func(metadata message.Metadata) message.Metadata {
		msg := &message.Message{Metadata: maps.Clone(metadata)}
		header.DropCopiedDelay(msg, handled)
		return msg.Metadata
	}
	require.Empty(t, kept(handled))
	for _, own := range []message.Metadata{
		{event.DeliverAtKey: "midnight"},
		{delay.DelayedUntilKey: "midnight", delay.DelayedForKey: "1h"},
		{delay.DelayedUntilKey: "noon", delay.DelayedForKey: "2h"},
	} {
		require.Equal(t, own, kept(own))
	}
}

func TestABinaryCorrelationIDIsInheritedAsText(t *testing.T) {
	handled := header.AsCause("a", "a", message.Metadata{event.CorrelationIDKey: "\xff"})
	for had, want := range map[string]string{"": "base64:/w==", "\xff": "base64:/w==", "own": "own"} {
		msg := &message.Message{Metadata: message.Metadata{event.CorrelationIDKey: had}}
		header.Inherit(msg, &handled)
		require.Equal(t, want, msg.Metadata[event.CorrelationIDKey])
	}
}
