package format_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/format/outboxrouter"
)

func described(key, value string, headers message.Metadata) (*message.Message, event.Delivery) {
	d := event.Delivery{Topic: "outbox.event.order", Key: []byte(key)}
	msg := message.NewMessage("", []byte(value))
	msg.Metadata[event.IDKey] = header.DeriveID(d, msg.Payload)
	maps.Copy(msg.Metadata, headers)
	outboxrouter.Describe(msg, d)
	return msg, d
}

func TestEveryConverterAndPlacementGivesTheSameEvent(t *testing.T) {
	const plain, quoted = `{"n": 1}`, `"{\"n\": 1}"`
	withSchema := func(kind, payload string) string {
		return `{"schema":{"type":"` + kind + `","optional":true},"payload":` + payload + `}`
	}
	for name, c := range map[string]struct {
		key, value string
		headers    message.Metadata
	}{
		"strings":        {"7", plain, message.Metadata{"id": "a", "type": "Paid"}},
		"JSON":           {`"7"`, quoted, message.Metadata{"id": "a", "eventType": "Paid"}},
		"JSON headers":   {"7", plain, message.Metadata{"id": `"a"`, "event_type": withSchema("string", `"Paid"`)}},
		"schemas":        {withSchema("string", `"7"`), withSchema("string", quoted), message.Metadata{"id": "a", "type": "Paid"}},
		"expanded":       {withSchema("int64", "7"), withSchema("struct", plain), message.Metadata{"id": "a", "type": "Paid"}},
		"bytes":          {"7", withSchema("bytes", `"eyJuIjogMX0="`), message.Metadata{"id": "a", "type": "Paid"}},
		"beside":         {"7", `{"payload":` + plain + `,"type":"Paid"}`, message.Metadata{"id": "a"}},
		"beside, schema": {"7", withSchema("struct", `{"payload":`+quoted+`,"eventType":"Paid"}`), message.Metadata{"id": "a"}},
	} {
		msg, _ := described(c.key, c.value, c.headers)
		e, err := event.Parse(msg)
		require.NoError(t, err, name)
		require.Equal(t, []string{"a", "a", "Paid", "7", plain}, []string{msg.UUID, e.ID, e.Type, e.PartitionKey, string(msg.Payload)}, name)
	}
	msg, _ := described("7", withSchema("string", "null"), message.Metadata{"id": "a"})
	require.Nil(t, msg.Payload)
}

func TestPayloadsThatOnlyLookWrappedAreKept(t *testing.T) {
	for _, value := range []string{``, `"text"`, `"7"`, `{"schema":"v1","payload":1}`, `{"type":"card","payload":1}`, "\xff"} {
		msg, _ := described("7", value, message.Metadata{"id": "a", "type": "Paid"})
		require.Equal(t, value, string(msg.Payload))
	}
}

func TestOtherRecordsAreKept(t *testing.T) {
	for _, headers := range []message.Metadata{{"type": "Paid"}, {"id": "a", "type": "Paid", event.IDKey: "own"}} {
		msg, _ := described("7", `"{}"`, headers)
		require.Equal(t, `"{}"`, string(msg.Payload))
		require.NotContains(t, msg.Metadata, event.TypeKey)
	}
}

func TestIDsOfDifferentTablesStayDifferent(t *testing.T) {
	require.Equal(t, "orders:17", outboxrouter.ID("orders", "17"))
	require.Equal(t, "01ARZ3NDEKTSV4RRFFQ69G5FAV", outboxrouter.ID("orders", "01ARZ3NDEKTSV4RRFFQ69G5FAV"))
	long := strings.Repeat("x", naming.MaxIDLength)
	require.NotEqual(t, outboxrouter.ID("orders", long+"a"), outboxrouter.ID("orders", long+"b"))
}

func FuzzDescribingGivesAValidIDAndHappensOnce(f *testing.F) {
	f.Add("\x00", `"7"`, `{"schema":{"type":"string"},"payload":"\" \""}`)
	f.Add("17", "", `{"payload":"[]","type":"a"}`)
	f.Fuzz(func(t *testing.T, id, key, value string) {
		msg, d := described(key, value, message.Metadata{"id": id})
		require.NoError(t, naming.ValidateID(msg.Metadata[event.IDKey]))
		again := msg.Copy()
		outboxrouter.Describe(again, d)
		require.True(t, msg.Equals(again))
	})
}
