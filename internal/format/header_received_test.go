package format_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
)

func TestAnIDCountsAsReceivedOnlyIfNoCallerHasChosenIt(t *testing.T) {
	for id, received := range map[string]bool{
		header.AssignID(): true,
		header.DeriveID(event.Delivery{Topic: "orders"}, nil): true,
		"":                                     false,
		"derived:order-7":                      false,
		"0123456789abcdef0123456789abcdef":     false,
		"01234567-89ab-4def-a11d-0123456789ab": false,
		"01234567-89ab-8def-a11e-0123456789ab": false,
	} {
		require.Equal(t, received, header.HasReceivedID(message.Metadata{event.IDKey: id}), id)
	}
}

func TestAChosenIDCountsAsReceivedUntilTheHandlerReplacesIt(t *testing.T) {
	metadata := message.Metadata{event.IDKey: "order-7"}
	header.NoteReceived(metadata)
	require.True(t, header.HasReceivedID(metadata))
	metadata[event.IDKey] = "invoice-7"
	require.False(t, header.HasReceivedID(metadata))

	metadata[event.IDKey] = header.AssignID()
	header.NoteReceived(metadata)
	metadata[event.IDKey] = "order-7"
	require.False(t, header.HasReceivedID(metadata), "the note of an earlier delivery is gone")
}

func TestADerivedIDThatAProducerPassesOnIsItsOwn(t *testing.T) {
	first, next := event.Delivery{Topic: "orders"}, event.Delivery{Topic: "invoices"}
	id := header.DeriveID(first, nil)
	require.False(t, header.IsOwnID(id, first, nil))
	require.True(t, header.IsOwnID(id, next, nil))
}
