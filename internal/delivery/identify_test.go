package delivery_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestOnlyAValidUUIDServesAsTheIDOfAMessageWithoutOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		uuid     string
		metadata message.Metadata
		serves   bool
	}{
		"only a UUID":            {uuid: "u", serves: true},
		"a noted UUID and no id": {uuid: "u", metadata: message.Metadata{event.UUIDKey: "u"}, serves: true},
		"an id of its own":       {uuid: "u", metadata: message.Metadata{event.IDKey: "e1"}},
		"a binary UUID":          {uuid: "\x00\xff"},
	} {
		require.Equal(t, c.serves, delivery.KnownByUUID(&message.Message{UUID: c.uuid, Metadata: c.metadata}), name)
	}
}

func TestAParkedEventKeepsItsDerivedIDAndDropsACopiedUUID(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.park, s.err = delivery.Park{MaxRounds: 5, MinDelay: time.Millisecond}, errDeclined
	msg := record(t.Context(), "", "{}")
	msg.UUID, msg.Metadata[event.UUIDKey] = "own", "copied"
	s.earlier(s.start(placed), msg)

	parked := s.nextRound().CopyWithContext()
	require.NotEqual(t, "copied", parked.UUID)
	parked.UUID = "set by middleware"
	require.False(testkit.Promise(t), delivery.KnownByUUID(parked))
}

func TestOnlyAnotherSubscribersMessageWithoutAnIDBypassesTheInboxAsAnEnvelope(t *testing.T) {
	t.Parallel()
	enveloped := func(id string) *message.Message {
		msg := message.NewMessage("", []byte(`{"destination_topic":"orders","uuid":"u","payload":"e30=","metadata":{}}`))
		msg.Metadata[event.IDKey] = id
		return msg
	}
	bypasses := func(msg *message.Message) bool {
		d := delivery.New(msg)
		d.Identify(consumerName)
		return d.IsForwarded()
	}
	require.True(t, bypasses(enveloped("")))
	require.False(testkit.Promise(t), bypasses(enveloped("e1")))

	s, bypassed := newScene(t), true
	s.start(placed)
	s.pass(enveloped(""), func(msg *message.Message) {
		bypassed = bypasses(msg)
		msg.Nack()
	})
	require.False(testkit.Promise(t), bypassed)
}

func TestAParkedEventKeepsAUUIDThatIsNotItsID(t *testing.T) {
	t.Parallel()
	for name, metadata := range map[string]message.Metadata{"an event_id": {event.IDKey: "e1", event.TypeKey: placed}, "no metadata": nil} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t)
			s.park, s.err = delivery.Park{MaxRounds: 5, MinDelay: time.Millisecond}, errDeclined
			msg := record(t.Context(), "own", "{}")
			msg.Metadata = metadata
			s.earlier(s.start(metadata[event.TypeKey]), msg)
			require.Equal(t, "own", s.nextRound().UUID)
		})
	}
}
