package handlers

import "github.com/ThreeDotsLabs/watermill/message"

var (
	ErrInvalidCloudEvent = errInvalidCloudEvent
	ErrNoCloudEvent      = errNoCloudEvent
	ReadCloudEvent       = readCloudEvent
	ErrNoUpcaster        = errNoUpcaster
	ErrUpcast            = errUpcast
)

func (u *Upcasters) Upcast(eventType string, version int, payload []byte) ([]byte, int, error) {
	return u.toCurrent(eventType, version, payload)
}

// WriteBinary writes c as other producers do in binary mode.
func (c CloudEvent) WriteBinary(msg *message.Message) error {
	if err := c.Validate(); err != nil {
		return err
	}
	unmark(msg)
	for name, value := range c.attributes() {
		msg.Metadata[attributeKey+name] = value
	}
	if c.DataContentType != "" {
		msg.Metadata[contentTypeKey] = c.DataContentType
	}
	msg.Payload = c.Data
	return nil
}
