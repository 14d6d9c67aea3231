package format_test

import (
	"testing"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/format/debezium"
)

func record(pairs ...string) *kgo.Record {
	r := &kgo.Record{}
	for i := 0; i < len(pairs); i += 2 {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: pairs[i], Value: []byte(pairs[i+1])})
	}
	return r
}

func TestOtherRecordsAreReturnedWithoutAllocating(t *testing.T) {
	for _, r := range []*kgo.Record{
		record(),
		record("id", "7"),
		record(wkafka.UUIDHeaderKey, "a", "event_id", "a", "event_kind", "fact", debezium.MetadataHeader, "the event's own"),
		record("id", "of a user's marshaler", "event_id", "a", debezium.MetadataHeader, `{"packed": "by a relay"}`),
	} {
		require.Same(t, r, debezium.Restored(r))
		require.Zero(t, testing.AllocsPerRun(10, func() { debezium.Restored(r) }))
	}
}

func TestDebeziumsOwnHeadersAreDroppedAndThoseOfOtherTransformationsKept(t *testing.T) {
	restored, err := debezium.Restore(record("id", "a", "__debezium.context.taskId", "0", "event_id", "a", "event_kind", "fact", "region", "north", debezium.MetadataHeader, "{}"))
	require.NoError(t, err)
	require.Equal(t, record(wkafka.UUIDHeaderKey, "a", "event_id", "a", "event_kind", "fact", "region", "north"), restored)
}

func TestAnAdoptedRowHasTheIDOfItsOriginal(t *testing.T) {
	restored, err := debezium.Restore(record("event_id", "row", "event_kind", "fact", debezium.MetadataHeader, `{"event_id": "original", "adopted_row": "row"}`))
	require.NoError(t, err)
	require.Equal(t, record(wkafka.UUIDHeaderKey, "original", "adopted_row", "row", "event_id", "original", "event_kind", "fact"), restored)
}

func TestAnEventKeepsItsOwnUUID(t *testing.T) {
	restored, err := debezium.Restore(record("event_id", "a", "event_kind", "fact", debezium.MetadataHeader, `{"millrace_uuid": "own"}`))
	require.NoError(t, err)
	require.Equal(t, record(wkafka.UUIDHeaderKey, "own", "event_id", "a", "event_kind", "fact", "millrace_uuid", "own"), restored)
}

func TestMetadataThatNoRelayWouldSendIsAnError(t *testing.T) {
	for _, metadata := range []string{"", "{", `["a"]`, `{"a": 1}`, `{"millrace_erased": {}}`, `{"_watermill_message_uuid": "b"}`} {
		r := record("event_id", "a", "event_kind", "fact", debezium.MetadataHeader, metadata)
		same, err := debezium.Restore(r)
		require.ErrorContains(t, err, debezium.MetadataHeader, metadata)
		require.Same(t, r, same)
	}
}

func FuzzRestoringTwiceChangesNothing(f *testing.F) {
	f.Add("partition_key", "k", `{"a": "b", "event_id": null}`)
	f.Add("id", "", `{"millrace_metadata": "{}"}`)
	f.Fuzz(func(t *testing.T, name, value, metadata string) {
		once := debezium.Restored(record("event_id", "a", "event_kind", "fact", name, value, debezium.MetadataHeader, metadata))
		require.Same(t, once, debezium.Restored(once))
	})
}
