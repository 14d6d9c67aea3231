package kafka

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
)

// decodeAgain is the subscriber's transport.Decoder. It reverses undecoded and otherHeaders, and decodes that record.
func (s *Subscriber) decodeAgain(raw *message.Message, d event.Delivery, noTransaction bool) (*message.Message, error) {
	record := &kgo.Record{Topic: d.Topic, Partition: d.Partition, Offset: d.Offset, Key: d.Key, Timestamp: d.Timestamp, Value: raw.Payload}
	var others []struct{ Name, Value headerBytes }
	if encoded, ok := raw.Metadata[header.OtherHeadersKey]; ok {
		if err := json.Unmarshal([]byte(encoded), &others); err != nil {
			return nil, fmt.Errorf("read %s: %w", header.OtherHeadersKey, err)
		}
	}
	for _, other := range others {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: string(other.Name), Value: other.Value})
	}
	for _, name := range slices.Sorted(maps.Keys(raw.Metadata)) {
		if name != event.IDKey && name != header.OtherHeadersKey {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: name, Value: []byte(raw.Metadata[name])})
		}
	}
	msg, d := decode(s.config.Unmarshaler, record, noTransaction, func(err error) {
		s.logger.Error(unsteadyLine, err, watermill.LogFields{"topic": record.Topic, "partition": record.Partition, "offset": record.Offset})
	})
	msg.SetContext(header.WithRemainder(msg.Context(), header.Remainder{Source: sourceOf(s.config.Unmarshaler, record, d)}))
	return msg, d.Undecodable
}

// headerBytes reads a result of textOrBase64.
type headerBytes []byte

func (b *headerBytes) UnmarshalJSON(encoded []byte) error {
	var text string
	if json.Unmarshal(encoded, &text) == nil {
		*b = []byte(text)
		return nil
	}
	return json.Unmarshal(encoded, &struct{ Base64 *[]byte }{(*[]byte)(b)})
}
