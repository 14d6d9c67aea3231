package kafka

import (
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/debezium"
	"github.com/millrace-go/millrace/internal/format/header"
)

// mayTransform reports whether the Unmarshaler's messages can have other bytes than their records.
func mayTransform(unmarshaler wkafka.Unmarshaler) bool {
	switch unmarshaler.(type) {
	case Marshaler, *Marshaler, wkafka.DefaultMarshaler, *wkafka.DefaultMarshaler:
		return false
	}
	return true
}

// sourceOf returns the record as the Unmarshaler has got it. The result is nil if the record's message has the same bytes for certain.
func sourceOf(unmarshaler wkafka.Unmarshaler, record *kgo.Record, d event.Delivery) *header.Source {
	if d.Undecodable != nil || !mayTransform(unmarshaler) {
		return nil
	}
	record = debezium.Restored(record)
	headers := Marshaler{}.message(record).Metadata
	if others := otherHeaders(record, headers, false); others != "" {
		headers[header.OtherHeadersKey] = others
	}
	return &header.Source{Value: record.Value, Headers: headers}
}
