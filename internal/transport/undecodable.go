package transport

import (
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/process/outage"
)

// DecodingWaits has the log lines for the errors of DecodeLater.
var DecodingWaits = outage.Lines{
	Begins: "The Unmarshaler has asked to wait; its record is decoded again",
	Lasts:  "The Unmarshaler still asks to wait",
}

// DecodeLater reports whether an Unmarshaler's error asks for another try, and after which time. err may be nil.
func DecodeLater(err error) (wait time.Duration, asked bool) {
	wait, asked = sentinel.WaitOf(err)
	return wait, asked && !event.IsPermanent(err)
}

// Undecoded shows operators the records of a consumer's topic that wait because of DecodeLater.
type Undecoded interface {
	// Waits notes that a record's Unmarshaler has asked to wait, with the error d.Undecodable. raw is the undecoded message, and gone is
	// closed when the subscriber loses the record. If an operator has set the record aside, deliver raw instead of waiting.
	Waits(gone <-chan struct{}, raw *message.Message, d event.Delivery) (setAside bool)
	// Forget says that the record whose raw message had this event_id no longer waits.
	Forget(id string)
}

// Decoder decodes a record again that the inbox has stored as undecodable. With noTransaction, an invalid event_id is no error.
type Decoder func(raw *message.Message, d event.Delivery, noTransaction bool) (*message.Message, error)

// Decoding is embedded in a subscriber that has a Decoder.
type Decoding struct {
	decode     Decoder
	transforms bool
}

// DecodingBy returns the value for a subscriber with that Decoder. transforms means that a message can have other bytes than its record.
func DecodingBy(decode Decoder, transforms bool) Decoding { return Decoding{decode, transforms} }

func (d Decoding) decoding() Decoding { return d }

// DecoderOf returns the subscriber's Decoder, or nil. transforms is as in DecodingBy.
func DecoderOf(subscriber message.Subscriber) (decode Decoder, transforms bool) {
	if has, ok := subscriber.(interface{ decoding() Decoding }); ok {
		d := has.decoding()
		return d.decode, d.transforms
	}
	return nil, false
}
