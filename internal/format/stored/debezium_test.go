package stored_test

import (
	"strconv"
	"testing"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"pgregory.net/rapid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/debezium"
	"github.com/millrace-go/millrace/internal/format/stored"
)

func TestDebeziumsRecordOfARowHasTheMetadataThatTheRelaySends(t *testing.T) {
	texts := rapid.SampledFrom([]string{"", "7", "007", "null", `"\`, "ключ"})
	keys := rapid.SampledFrom([]string{event.TypeKey, event.TenantKey, event.PartitionKeyKey, "name", "id", "__debezium.a", debezium.MetadataHeader})
	rapid.Check(t, func(t *rapid.T) {
		msg := message.NewMessage("a", nil)
		msg.Metadata = rapid.MapOf(keys, texts).Draw(t, "metadata")
		msg.Metadata[event.IDKey] = "a"
		for _, set := range []event.Attribute{event.Aggregate("order", "7", 3), event.Command(), event.Meta(event.VersionKey, "02")} {
			if rapid.Bool().Draw(t, "set") {
				set(msg)
			}
		}
		parsed, err := event.Parse(msg)
		require.NoError(t, err)
		row := stored.New("orders", msg, parsed)

		restored, err := debezium.Restore(&kgo.Record{Headers: columnHeaders(row)})
		require.NoError(t, err)
		got := message.Metadata{}
		for _, h := range restored.Headers {
			got[h.Key] = string(h.Value)
		}
		want, err := row.Message()
		require.NoError(t, err)
		want.Metadata[wkafka.UUIDHeaderKey] = want.UUID
		require.Equal(t, want.Metadata, got)
	})
}

// columnHeaders returns the headers that Debezium makes of a row.
func columnHeaders(row stored.Event) []kgo.RecordHeader {
	header := func(key, value string, valid bool) kgo.RecordHeader {
		if !valid {
			return kgo.RecordHeader{Key: key}
		}
		return kgo.RecordHeader{Key: key, Value: []byte(value)}
	}
	aggregate := row.AggregateType != ""
	return []kgo.RecordHeader{
		header(event.IDKey, row.EventID, true),
		header(event.TypeKey, row.EventType, true),
		header(event.VersionKey, strconv.Itoa(row.EventVersion), true),
		header(event.KindKey, row.Kind, true),
		header(event.AggregateTypeKey, row.AggregateType, aggregate),
		header(event.AggregateIDKey, row.AggregateID, aggregate),
		header(event.AggregateVersionKey, strconv.FormatInt(row.AggregateVersion, 10), aggregate),
		header(event.TenantKey, row.Tenant, row.Tenant != ""),
		header(event.PartitionKeyKey, row.PartitionKey.String, row.PartitionKey.Valid),
		header(debezium.MetadataHeader, row.MetadataText(), true),
	}
}
