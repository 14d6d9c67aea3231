// Package debezium turns the record that Debezium makes of an outbox row into the record that a relay makes of it. Code that reads
// a topic calls Restore first, and then need not know who carried an event.
//
// With the configuration in deploy/debezium, Debezium sends one header for each column that describes the event, also for a null.
// The column metadata is one more header: a JSON object whose strings set a key, and whose nulls remove one.
package debezium

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
)

// MetadataHeader carries the column metadata.
const MetadataHeader = "millrace_metadata"

const (
	// Debezium adds these headers, unless its configuration drops them.
	idHeader      = "id"
	contextPrefix = "__debezium."

	// adoptedRowKey marks a row whose metadata has the event_id of another event.
	adoptedRowKey = "adopted_row"
)

var errMetadata = errors.New("the header " + MetadataHeader + " is not a JSON object of strings and nulls, or it sets " + wkafka.UUIDHeaderKey)

// Sent reports whether Debezium made the record with these headers. A relay that packs metadata uses MetadataHeader too. But it sends
// no kind beside it, and the default marshaler adds the header for the message UUID.
func Sent(headers []kgo.RecordHeader) bool {
	var metadata, kind bool
	for _, h := range headers {
		switch h.Key {
		case wkafka.UUIDHeaderKey:
			return false
		case MetadataHeader:
			metadata = true
		case event.KindKey:
			kind = true
		}
	}
	return metadata && kind
}

// Restore returns a copy of Debezium's record with the headers that a relay sends. It returns any other record itself, without
// allocating. It also does so with an error, which means that no relay would have sent this row.
func Restore(record *kgo.Record) (*kgo.Record, error) {
	if !Sent(record.Headers) {
		return record, nil
	}
	headers := make(map[string][]byte, len(record.Headers))
	for _, h := range record.Headers {
		if h.Value != nil && !strings.HasPrefix(h.Key, contextPrefix) {
			headers[h.Key] = h.Value
		}
	}
	var changes map[string]*string
	if json.Unmarshal(headers[MetadataHeader], &changes) != nil || changes[wkafka.UUIDHeaderKey] != nil {
		return record, errMetadata
	}
	uuid := headers[event.IDKey]
	keepSpelt(headers)
	for key, value := range changes {
		if value == nil {
			delete(headers, key)
		} else {
			headers[key] = []byte(*value)
		}
	}
	if row, adopted := headers[adoptedRowKey]; adopted && slices.Equal(row, uuid) {
		uuid = headers[event.IDKey]
	}
	if own := headers[event.UUIDKey]; len(own) > 0 && slices.Equal(uuid, headers[event.IDKey]) {
		uuid = own
	}

	restored := *record
	restored.Headers = append(make([]kgo.RecordHeader, 0, 1+len(headers)), kgo.RecordHeader{Key: wkafka.UUIDHeaderKey, Value: uuid})
	for _, key := range slices.Sorted(maps.Keys(headers)) {
		restored.Headers = append(restored.Headers, kgo.RecordHeader{Key: key, Value: headers[key]})
	}
	return &restored, nil
}

// Restored is Restore for code that only looks at records. It leaves a damaged record as it is, for its consumers to report.
func Restored(record *kgo.Record) *kgo.Record {
	record, _ = Restore(record)
	return record
}

// keepSpelt removes the headers that a relay does not derive from the columns. A test of the outbox compares the two.
func keepSpelt(headers map[string][]byte) {
	delete(headers, MetadataHeader)
	delete(headers, idHeader)
	for _, key := range []string{event.TypeKey, event.TenantKey} {
		if len(headers[key]) == 0 {
			delete(headers, key)
		}
	}
	if slices.Equal(headers[event.PartitionKeyKey], headers[event.AggregateIDKey]) {
		delete(headers, event.PartitionKeyKey)
	}
}
