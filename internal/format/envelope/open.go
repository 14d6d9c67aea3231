package envelope

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/callers"
)

// OpenAll applies Open to the arguments of one Publish, without changing them. Errors match event.ErrInvalid.
func OpenAll(topic string, messages []*message.Message) (destination string, opened []*message.Message, err error) {
	destination, opened = topic, messages
	copied := false
	for i, msg := range messages {
		to, inner, err := Open(topic, msg)
		switch {
		case err != nil:
			return "", nil, err
		case i > 0 && to != destination:
			return "", nil, fmt.Errorf("%w: message %d goes to topic %q and message 0 to %q: publish envelopes in one call for each destination",
				event.ErrInvalid, i, to, destination)
		case inner == msg:
			continue
		case !copied:
			opened, copied = slices.Clone(messages), true
		}
		destination, opened[i] = to, inner
	}
	return destination, opened, nil
}

// Open returns the destination and the content of a message that is being published. Any message but an envelope is returned
// as it is. A message with an event_id is never an envelope. Errors match event.ErrInvalid.
func Open(topic string, msg *message.Message) (string, *message.Message, error) {
	destination, inner, err := content(topic, msg)
	if inner == msg {
		return destination, msg, err
	}
	inner.UUID = cmp.Or(inner.UUID, msg.UUID) // Watermill allows an empty UUID
	// A decorator below the wrapper can only mark the envelope. These marks decide when and in which order the event is sent.
	for _, key := range []string{event.PartitionKeyKey, delay.DelayedUntilKey, delay.DelayedForKey} {
		_, own := inner.Metadata[key]
		if value, marked := msg.Metadata[key]; marked && !own {
			inner.Metadata[key] = value
		}
	}
	return destination, inner, nil
}

// Change returns a copy of a message that is being published, as change has left it. Of an envelope, change gets the content, and
// the result is an envelope again. Errors of the envelope's format match event.ErrInvalid.
func Change(topic string, msg *message.Message, change func(*message.Message)) (*message.Message, error) {
	destination, inner, err := content(topic, msg)
	if err != nil {
		return nil, err
	}
	changed := msg.CopyWithContext()
	if inner == msg {
		change(changed)
		return changed, nil
	}
	change(inner)
	changed.SetContext(inner.Context())
	changed.Payload, err = json.Marshal(envelope{destination, inner.UUID, inner.Payload, inner.Metadata})
	return changed, err
}

// content returns the message in an envelope as it was wrapped, or else msg.
func content(topic string, msg *message.Message) (string, *message.Message, error) {
	if msg == nil || msg.Metadata[event.IDKey] != "" {
		return topic, msg, nil
	}
	// Unwrap and otherFormat search for three names that all contain "tination". One search is enough for most payloads.
	if topic != DefaultTopic && !bytes.Contains(msg.Payload, []byte("tination")) {
		return topic, msg, nil
	}
	destination, inner, ok := Unwrap(msg.Payload)
	if !ok {
		return topic, msg, otherFormat(topic, msg)
	}
	// A payload can come from a stranger, as a webhook's body does. Its shape alone must not choose the topic.
	if topic != DefaultTopic && wrapperCall() == "" {
		return topic, msg, nil
	}
	inner.SetContext(msg.Context())
	return destination, inner, nil
}

// otherFormat refuses an envelope that a forwarder.Marshaler wrote in another format than JSON. The topic or the name of a field
// raises the suspicion, and the call stack confirms it.
func otherFormat(topic string, msg *message.Message) error {
	if topic != DefaultTopic && !bytes.Contains(msg.Payload, []byte("DestinationTopic")) && !bytes.Contains(msg.Payload, []byte("destination_topic")) {
		return nil
	}
	if call := wrapperCall(); call != "" {
		return fmt.Errorf("%w: the publisher called at %s wraps events in envelopes that are not JSON: "+
			"remove Marshaler from its forwarder.PublisherConfig, or set KeepEnvelopes if a forwarder reads topic %q from the broker",
			event.ErrInvalid, call, topic)
	}
	return nil
}

// wrapperCall returns the file and line at which this goroutine called the publisher of Watermill's forwarder, or "".
func wrapperCall() string {
	frames := callers.Frames()
	for i, caller := range frames[1:] {
		if strings.HasSuffix(frames[i].Function, "watermill/components/forwarder.(*Publisher).Publish") {
			return fmt.Sprintf("%s:%d", caller.File, caller.Line)
		}
	}
	return ""
}
