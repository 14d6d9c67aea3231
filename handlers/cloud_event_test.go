package handlers_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"maps"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
)

func binary(headers map[string]string, payload []byte) *message.Message {
	msg := message.NewMessage("", payload)
	msg.Metadata = message.Metadata{"ce_specversion": "1.0", "ce_id": "7", "ce_source": "/orders", "ce_type": "com.example.paid"}
	maps.Copy(msg.Metadata, headers)
	return msg
}

func structured(document string) *message.Message {
	msg := message.NewMessage("", []byte(document))
	msg.Metadata["content-type"] = "application/cloudevents+json; charset=utf-8"
	return msg
}

func TestBothModesReadAsTheSameCloudEvent(t *testing.T) {
	want := handlers.CloudEvent{
		ID: "7", Source: "/orders", Type: "com.example.paid", Subject: "4711", Time: time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC),
		DataContentType: "application/json", DataSchema: "https://example.com/paid",
		Extensions: map[string]string{"tenant": "acme", "attempt": "3", "urgent": "true"}, Data: []byte(`{"a":1e2,  "a":2}`),
	}
	got, err := handlers.ReadCloudEvent(binary(map[string]string{
		"ce_subject": "4711", "ce_time": "2026-01-02T03:04:05.000000006Z", "content-type": "application/json", "ce_dataschema": "https://example.com/paid",
		"ce_tenant": "acme", "ce_attempt": "3", "ce_urgent": "true", "unrelated": "header",
	}, []byte(`{"a":1e2,  "a":2}`)))
	require.NoError(t, err)
	require.Equal(t, want, got)

	got, err = handlers.ReadCloudEvent(structured(`{"specversion":"1.0","id":"7","source":"/orders","type":"com.example.paid","subject":"4711",
		"time":"2026-01-02T03:04:05.000000006Z","datacontenttype":"application/json","dataschema":"https://example.com/paid",
		"tenant":"acme","attempt":3,"urgent":true,"nothing":null, "data": {"a":1e2,  "a":2} }`))
	require.NoError(t, err)
	require.Equal(t, want, got)
}

func TestDataOfEveryKindIsReadAsBytes(t *testing.T) {
	for members, want := range map[string][]byte{
		`"data":{"a":1}`:       []byte(`{"a":1}`),
		`"data":"text"`:        []byte(`"text"`),
		`"data":null`:          []byte(`null`),
		`"data_base64":"AAH/"`: {0, 1, 0xff},
		`"data_base64":""`:     {},
		`"none":null`:          nil,
		`"data":"a\u0000\u00fc","datacontenttype":"text/plain"`:             []byte("a\x00ü"),
		`"data":"text","datacontenttype":"application/vnd.x+json; a=b"`:     []byte(`"text"`),
		`"data":{"a":1},"datacontenttype":"application/x-something"`:        []byte(`{"a":1}`),
		`"data_base64":"CgQ0NzEx","datacontenttype":"application/protobuf"`: []byte("\x0a\x044711"),
	} {
		got, err := handlers.ReadCloudEvent(structured(`{"specversion":"1.0","id":"7","source":"/orders","type":"paid",` + members + `}`))
		require.NoError(t, err, members)
		require.Equal(t, want, got.Data, members)
	}
}

func TestABrokenCloudEventIsPermanentAndItsDataStaysOutOfTheError(t *testing.T) {
	format := structured(`{}`)
	format.Metadata["content-type"] = "application/cloudevents+avro"
	for want, msg := range map[string]*message.Message{
		"id is missing":                     binary(map[string]string{"ce_id": ""}, []byte("canary")),
		"source is not a URI reference":     binary(map[string]string{"ce_source": "a b"}, nil),
		`specversion is "0.3"`:              binary(map[string]string{"ce_specversion": "0.3"}, nil),
		"time is not in RFC 3339":           binary(map[string]string{"ce_time": "yesterday"}, nil),
		"its format is":                     format,
		"invalid JSON at byte":              structured(`{"data":"canary`),
		"specversion is missing":            structured(`{"id":"7","source":"/","type":"t"}`),
		"data and data_base64":              structured(`{"specversion":"1.0","data":"canary","data_base64":""}`),
		"data_base64 is not base64":         structured(`{"specversion":"1.0","data_base64":"canary"}`),
		`attribute "ext": must be a string`: structured(`{"specversion":"1.0","ext":{"canary":1}}`),
		`attribute "n": must be a string`:   structured(`{"specversion":"1.0","n":1.5}`),
		"does not fit":                      structured(`[]`),
	} {
		_, err := handlers.ReadCloudEvent(msg)
		require.ErrorIs(t, err, handlers.ErrInvalidCloudEvent, want)
		require.True(t, event.IsPermanent(err))
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "canary")

		before := msg.Copy()
		_, err = handlers.CloudEvents(func(got *message.Message) ([]*message.Message, error) {
			require.Same(t, msg, got)
			return nil, nil
		})(msg)
		require.NoError(t, err, "outside DeadLetter it would block the partition")
		require.True(t, before.Equals(msg))
	}
}

func TestAnOrdinaryMessagePassesUntouched(t *testing.T) {
	msg := event.New("order.paid", []byte("{}"), event.Meta("content-type", "application/json"))
	before := msg.Copy()
	_, err := handlers.ReadCloudEvent(msg)
	require.ErrorIs(t, err, handlers.ErrNoCloudEvent)
	_, err = handlers.CloudEvents(handlers.CloudEventData(func(got *message.Message) ([]*message.Message, error) {
		require.Same(t, msg, got)
		return nil, nil
	}))(msg)
	require.NoError(t, err)
	require.True(t, before.Equals(msg))
}

func TestTheIdentityIsSourceAndIDTogether(t *testing.T) {
	id := func(headers map[string]string) string {
		msg := binary(headers, nil)
		_, err := handlers.CloudEvents(func(*message.Message) ([]*message.Message, error) { return nil, nil })(msg)
		require.NoError(t, err)
		require.NoError(t, naming.ValidateID(msg.Metadata[event.IDKey]))
		return msg.Metadata[event.IDKey]
	}
	require.Equal(t, "/orders 7", id(nil))
	require.Equal(t, "/parcels 7", id(map[string]string{"ce_source": "/parcels"}))
	require.Equal(t, "own", id(map[string]string{"event_id": "own", "ce_eventid": "other"}))
	require.Equal(t, "own", id(map[string]string{"ce_eventid": "own"}))
	long := id(map[string]string{"ce_id": strings.Repeat("7", 300)})
	require.True(t, strings.HasPrefix(long, "ce:"))
	require.NotEqual(t, long, id(map[string]string{"ce_id": strings.Repeat("7", 301)}))
}

var (
	text = rapid.StringMatching(`[ -~äöü€😀]{1,20}`)
	name = rapid.StringMatching(`x[a-z0-9]{0,9}`)
)

var cloudEvents = rapid.Custom(func(t *rapid.T) handlers.CloudEvent {
	optional := rapid.OneOf(rapid.Just(""), text)
	c := handlers.CloudEvent{
		ID: text.Draw(t, "id"), Source: rapid.StringMatching(`/[a-z0-9/#.-]{0,20}`).Draw(t, "source"), Type: text.Draw(t, "type"),
		Subject: optional.Draw(t, "subject"), DataSchema: optional.Draw(t, "schema"),
		DataContentType: rapid.SampledFrom([]string{"", "application/json", "text/plain", "application/x+json", "application/protobuf", "nonsense;"}).Draw(t, "content type"),
		Extensions:      rapid.MapOf(name, text).Draw(t, "extensions"),
		Data: rapid.OneOf(
			rapid.Just[[]byte](nil), rapid.SliceOf(rapid.Byte()),
			rapid.SampledFrom([][]byte{[]byte(`null`), []byte(` {}`), []byte(`{"a":1e2,  "a":"<&>"}`), []byte(`"text"`), []byte("\"\xff\"")}),
		).Draw(t, "data"),
	}
	if seconds := rapid.Int64Range(0, 1<<33).Draw(t, "time"); seconds > 0 {
		c.Time = time.Unix(seconds, rapid.Int64Range(0, 999_999_999).Draw(t, "nanoseconds")).UTC()
	}
	return c
})

func TestACloudEventIsReadAsItWasWritten(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := cloudEvents.Draw(t, "event")
		// A message that carried another CloudEvent before.
		msg := binary(map[string]string{"ce_xold": "old", "content-type": "text/old", "kept": "yes"}, []byte("old"))
		if rapid.Bool().Draw(t, "structured") {
			require.NoError(t, c.WriteStructured(msg))
			require.True(t, json.Valid(msg.Payload) && utf8.Valid(msg.Payload))
		} else {
			require.NoError(t, c.WriteBinary(msg))
			require.Equal(t, c.Data == nil, msg.Payload == nil)
		}
		require.Equal(t, "yes", msg.Metadata["kept"])
		for round := range 2 { // the second after the metadata were added, as at a replay
			got, err := handlers.ReadCloudEvent(msg)
			require.NoError(t, err)
			require.Equal(t, c, got, "round %d", round)
			payload := string(msg.Payload)
			_, err = handlers.CloudEvents(handlers.CloudEventData(func(data *message.Message) ([]*message.Message, error) {
				require.Equal(t, c.Data, []byte(data.Payload))
				require.Equal(t, c.Type, data.Metadata[event.TypeKey])
				require.Equal(t, c.ID, data.Metadata["ce_id"])
				for name, value := range c.Extensions {
					require.Equal(t, value, data.Metadata["ce_"+name])
				}
				return nil, nil
			}))(msg)
			require.NoError(t, err)
			require.Equal(t, payload, string(msg.Payload), "what is delivered stays as it is")
		}
	})
}

func TestAnEventSurvivesBeingACloudEventOnTheWay(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		msg := event.New(text.Draw(t, "type"), rapid.SliceOf(rapid.Byte()).Draw(t, "payload"),
			event.Aggregate(text.Draw(t, "aggregate"), text.Draw(t, "id"), rapid.Int64Min(1).Draw(t, "version")),
			event.SchemaVersion(rapid.IntRange(1, 9).Draw(t, "schema")), event.PartitionKey(text.Draw(t, "key")),
			event.CausedBy(text.Draw(t, "cause")), event.Tenant(text.Draw(t, "tenant")), event.Meta(event.TraceparentKey, text.Draw(t, "trace")))
		c := handlers.NewCloudEvent(msg, "/orders")
		require.Equal(t, msg.Metadata[event.IDKey], c.ID)
		foreign := message.NewMessage("", nil) // a bridge that hands on nothing but the CloudEvent
		if rapid.Bool().Draw(t, "structured") {
			require.NoError(t, c.WriteStructured(foreign))
		} else {
			require.NoError(t, c.WriteBinary(foreign))
		}
		_, err := handlers.CloudEvents(handlers.CloudEventData(func(got *message.Message) ([]*message.Message, error) {
			want, err := event.Parse(msg)
			require.NoError(t, err)
			e, err := event.Parse(got)
			require.NoError(t, err)
			require.Equal(t, want, e)
			require.Equal(t, []byte(msg.Payload), []byte(got.Payload))
			require.Equal(t, msg.Metadata[event.TraceparentKey], got.Metadata[event.TraceparentKey])
			return nil, nil
		}))(foreign)
		require.NoError(t, err)
	})
}

func TestWhatCannotBeWrittenIsNamedAndTheMessageStaysAsItWas(t *testing.T) {
	for want, c := range map[string]handlers.CloudEvent{
		"source is missing": {ID: "7", Type: "t"},
		"subject is not":    {ID: "7", Source: "/", Type: "t", Subject: "a\nb"},
		"x is not":          {ID: "7", Source: "/", Type: "t", Extensions: map[string]string{"x": "\xff"}},
		`"Ext" cannot be`:   {ID: "7", Source: "/", Type: "t", Extensions: map[string]string{"Ext": "1"}},
		`"data" cannot be`:  {ID: "7", Source: "/", Type: "t", Extensions: map[string]string{"data": "1"}},
		`"" cannot be`:      {ID: "7", Source: "/", Type: "t", Extensions: map[string]string{"": "1"}},
	} {
		for _, write := range []func(*message.Message) error{c.WriteBinary, c.WriteStructured} {
			msg := message.NewMessage("", []byte("before"))
			err := write(msg)
			require.ErrorIs(t, err, handlers.ErrInvalidCloudEvent)
			require.ErrorContains(t, err, want)
			require.Equal(t, "before", string(msg.Payload))
			require.Empty(t, msg.Metadata)
		}
	}
}

func FuzzReadCloudEvent(f *testing.F) {
	f.Add("application/cloudevents+json", "1.0", "2026-01-02T03:04:05Z", []byte(`{"specversion":"1.0","id":"7","source":"/","type":"t","data":{}}`))
	f.Add("application/cloudevents+json", "", "", []byte(`{"specversion":"1.0","id":"7","source":"/","type":"t","data_base64":"AAE="}`))
	f.Add("", "1.0", "", []byte(nil))
	f.Fuzz(func(t *testing.T, contentType, specVersion, at string, payload []byte) {
		msg := binary(map[string]string{"content-type": contentType, "ce_specversion": specVersion, "ce_time": at}, payload)
		c, err := handlers.ReadCloudEvent(msg)
		if err != nil {
			require.True(t, event.IsPermanent(err))
			return
		}
		if c.Validate() != nil {
			return // written more strictly than read
		}
		for _, write := range []func(*message.Message) error{c.WriteBinary, c.WriteStructured} {
			again := message.NewMessage("", nil)
			require.NoError(t, write(again))
			got, err := handlers.ReadCloudEvent(again)
			require.NoError(t, err)
			require.True(t, c.Time.Equal(got.Time))
			got.Time = c.Time
			require.Equal(t, c, got)
		}
	})
}

func TestACloudEventTakesEffectOnceAndABrokenOneIsADeadLetter(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	var got []string
	handler := handlers.JSON(func(_ context.Context, _ *sql.Tx, e OrderPaid) error {
		got = append(got, e.Order)
		return nil
	})
	chain := handlers.CloudEvents(middleware.DeadLetter{DB: db, Consumer: consumer}.Middleware(
		middleware.Dedup{DB: db, Consumer: consumer}.Middleware(
			handlers.CloudEventData(func(msg *message.Message) ([]*message.Message, error) { return nil, handler(msg) }))))
	deliver := func(msg *message.Message) {
		_, err := chain(msg)
		require.NoError(t, err)
	}
	document := `{"specversion":"1.0","id":"7","source":"/orders","type":"paid","data":{"order":"4711"}}`
	deliver(structured(document))
	deliver(structured(document))
	deliver(binary(map[string]string{"ce_id": "8"}, []byte(`{"order":"4712"}`)))
	deliver(structured(`{"specversion":"1.0"}`))
	require.Equal(t, []string{"4711", "4712"}, got)
	require.Equal(t, "/orders 7, /orders 8", testkit.Scan[string](t, db, "select string_agg(event_id, ', ' order by event_id) from millrace.inbox where state = 'done'"))
	require.JSONEq(t, `{"specversion":"1.0"}`, testkit.Scan[string](t, db, "select convert_from(payload, 'UTF8') from millrace.inbox where state = 'dead'"))
}

// A producer's retry can write a CloudEvent twice. Both records are one event, although package kafka gives them different ids.
func TestACloudEventThatIsTwiceInATopicIsOneEvent(t *testing.T) {
	for offset := range int64(2) {
		record := &sarama.ConsumerMessage{Topic: "orders", Offset: offset, Value: []byte(`{}`)}
		for name, value := range map[string]string{"ce_specversion": "1.0", "ce_id": "7", "ce_source": "/orders", "ce_type": "paid"} {
			record.Headers = append(record.Headers, &sarama.RecordHeader{Key: []byte(name), Value: []byte(value)})
		}
		msg, err := kafka.Marshaler{}.Unmarshal(record)
		require.NoError(t, err)
		msg.SetContext(event.ContextWithDelivery(t.Context(), event.Delivery{Topic: "orders", Offset: offset, Timestamp: record.Timestamp}))
		_, err = handlers.CloudEvents(func(*message.Message) ([]*message.Message, error) { return nil, nil })(msg)
		require.NoError(t, err)
		require.Equal(t, "/orders 7", msg.Metadata[event.IDKey], "offset %d", offset)
	}
}
