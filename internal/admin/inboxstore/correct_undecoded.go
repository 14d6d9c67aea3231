package inboxstore

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
)

// undoDecoding prepares a correction of d for the broker. A user's Unmarshaler may have decrypted the metadata that the correction has
// copied, so the headers of d's record replace it. stored is the column headers of d's row.
//
// A header that the Unmarshaler has consumed may describe the old payload, as an encoding, a nonce or a signature does. So such headers
// return only if the Unmarshaler has also added metadata, which it may have made from them.
func undoDecoding(d inbox.DeadLetter, correction *message.Message, stored []byte) error {
	source, err := inbox.DecodeSource(stored, d.Payload)
	if source == nil {
		return err
	}
	record := &message.Message{Metadata: source.Headers}
	header.Unpack(record)
	m, hasAdded := correction.Metadata, false
	for name, decoded := range d.Headers {
		switch name {
		case event.AggregateTypeKey, event.AggregateIDKey, event.AggregateVersionKey, event.PartitionKeyKey: // the outbox orders by these
			continue
		}
		if value, has := m[name]; !has || value != decoded { // it is the correction's own
			continue
		}
		if value, sent := record.Metadata[name]; sent {
			m[name] = value
		} else {
			delete(m, name)
			hasAdded = hasAdded || name != header.ReceivedKey && name != header.OtherHeadersKey // a consumer adds these two
		}
	}
	for name, value := range record.Metadata {
		_, kept := d.Headers[name]
		if _, has := m[name]; hasAdded && !kept && !has { // the Unmarshaler has consumed it
			m[name] = value
		}
	}
	header.EncodeBinary(correction)
	return nil
}
