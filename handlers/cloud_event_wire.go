package handlers

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"mime"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

const (
	contentTypeKey = "content-type"
	attributeKey   = "ce_" // prefix of an attribute's name in metadata
	structuredType = "application/cloudevents+json"
)

// errNoCloudEvent says that a message is not marked as a CloudEvent.
var errNoCloudEvent = errors.New("message is no CloudEvent")

// readCloudEvent reads a CloudEvent from a Kafka message. If the header content-type is application/cloudevents+json, it reads
// structured mode. Otherwise it reads binary mode: headers such as ce_id and ce_source, with the data as payload. The data is
// returned byte for byte.
//
// It returns errNoCloudEvent for an ordinary message. It returns the permanent errInvalidCloudEvent for an invalid CloudEvent, an
// unknown format or an unknown version of the specification. Errors never quote the data.
func readCloudEvent(msg *message.Message) (CloudEvent, error) {
	c, err := readEitherMode(msg)
	switch {
	case errors.Is(err, errNoCloudEvent):
		return CloudEvent{}, fmt.Errorf("handlers: %w", err)
	case err != nil:
		return CloudEvent{}, event.Permanent(fmt.Errorf("handlers: %w", err))
	}
	return c, nil
}

func readEitherMode(msg *message.Message) (CloudEvent, error) {
	mediaType := mediaTypeOf(msg.Metadata[contentTypeKey])
	switch _, binary := msg.Metadata[attributeKey+"specversion"]; {
	case mediaType == structuredType:
		return readStructured(msg.Payload)
	case strings.HasPrefix(mediaType, "application/cloudevents"):
		return CloudEvent{}, fmt.Errorf("%w: its format is %s, but this program reads only %s", errInvalidCloudEvent, mediaType, structuredType)
	case binary:
		return readBinary(msg)
	}
	return CloudEvent{}, errNoCloudEvent
}

func mediaTypeOf(contentType string) string {
	mediaType, _, _ := mime.ParseMediaType(contentType)
	return mediaType
}

func readBinary(msg *message.Message) (CloudEvent, error) {
	c := CloudEvent{DataContentType: msg.Metadata[contentTypeKey], Extensions: map[string]string{}, Data: msg.Payload}
	for key, value := range msg.Metadata {
		name, ok := strings.CutPrefix(key, attributeKey)
		if !ok || name == "datacontenttype" { // binary mode carries it as content-type
			continue
		}
		if err := c.set(name, value); err != nil {
			return CloudEvent{}, err
		}
	}
	return c, c.required()
}

func readStructured(payload []byte) (CloudEvent, error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(payload, &members); err != nil {
		return CloudEvent{}, fmt.Errorf("%w: %s", errInvalidCloudEvent, place(err, nil))
	}
	c := CloudEvent{Extensions: map[string]string{}}
	data, encoded := members["data"], members["data_base64"]
	delete(members, "data")
	delete(members, "data_base64")
	if _, ok := members["specversion"]; !ok {
		return CloudEvent{}, fmt.Errorf("%w: specversion is missing", errInvalidCloudEvent)
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		value, ok, err := attribute(members[name])
		if err == nil && ok {
			err = c.set(name, value)
		}
		if err != nil {
			return CloudEvent{}, fmt.Errorf("%w: attribute %q: %w", errInvalidCloudEvent, name, err)
		}
	}
	if err := c.setData(data, encoded); err != nil {
		return CloudEvent{}, err
	}
	return c, c.required()
}

// attribute converts a JSON string, boolean or integer to text. For null, ok is false.
func attribute(raw json.RawMessage) (value string, ok bool, err error) {
	switch {
	case bytes.Equal(raw, []byte("null")):
		return "", false, nil
	case bytes.Equal(raw, []byte("true")), bytes.Equal(raw, []byte("false")):
		return string(raw), true, nil
	case raw[0] == '"':
		err := json.Unmarshal(raw, &value)
		return value, true, err
	}
	if _, err := strconv.ParseInt(string(raw), 10, 64); err != nil {
		return "", false, errors.New("must be a string, a boolean or an integer")
	}
	return string(raw), true, nil
}

func (c *CloudEvent) setData(data, encoded json.RawMessage) error {
	switch {
	case data != nil && encoded != nil:
		return fmt.Errorf("%w: it has both data and data_base64", errInvalidCloudEvent)
	case encoded != nil:
		if err := json.Unmarshal(encoded, &c.Data); err != nil {
			return fmt.Errorf("%w: data_base64 is not base64", errInvalidCloudEvent)
		}
	case data != nil && data[0] == '"' && !isJSON(c.DataContentType):
		var text string
		if err := json.Unmarshal(data, &text); err != nil {
			return fmt.Errorf("%w: data: %s", errInvalidCloudEvent, place(err, nil))
		}
		c.Data = []byte(text)
	case data != nil:
		c.Data = data
	}
	return nil
}

// isJSON reports whether the content type means JSON. An empty content type does.
func isJSON(contentType string) bool {
	mediaType := mediaTypeOf(contentType)
	return contentType == "" || strings.HasSuffix(mediaType, "/json") || strings.HasSuffix(mediaType, "+json")
}

// WriteStructured writes c into msg in structured mode. The payload becomes a JSON document with attributes and data, and other
// metadata is kept. Valid JSON data with a JSON content type is embedded directly; other data is written in base64. If c is
// invalid, WriteStructured returns an error and does not change msg.
func (c CloudEvent) WriteStructured(msg *message.Message) error {
	if err := c.Validate(); err != nil {
		return fmt.Errorf("handlers: %w", err)
	}
	document, err := c.document()
	if err != nil {
		return fmt.Errorf("handlers: %w: %w", errInvalidCloudEvent, err)
	}
	unmark(msg)
	msg.Metadata[contentTypeKey] = structuredType + "; charset=UTF-8"
	msg.Payload = document
	return nil
}

func (c CloudEvent) document() ([]byte, error) {
	attributes := c.attributes()
	if c.DataContentType != "" {
		attributes["datacontenttype"] = c.DataContentType
	}
	document, err := json.Marshal(attributes)
	switch {
	case err != nil:
		return nil, err
	case c.Data == nil:
		return document, nil
	}
	name, data := "data", c.Data
	if !isJSON(c.DataContentType) || !json.Valid(data) || !utf8.Valid(data) || len(bytes.TrimSpace(data)) < len(data) {
		name, data = "data_base64", fmt.Appendf(nil, "%q", base64.StdEncoding.EncodeToString(data))
	}
	// The data is appended directly, because json.Marshal would reformat it.
	return fmt.Appendf(document[:len(document)-1], `,"%s":%s}`, name, data), nil
}

// unmark removes the metadata of an earlier CloudEvent.
func unmark(msg *message.Message) {
	if msg.Metadata == nil {
		msg.Metadata = message.Metadata{}
	}
	for key := range msg.Metadata {
		if strings.HasPrefix(key, attributeKey) || key == contentTypeKey {
			delete(msg.Metadata, key)
		}
	}
}
