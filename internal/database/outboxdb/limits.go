package outboxdb

import "errors"

// ErrSizeLimit ends the refusal of an event that is too large.
var ErrSizeLimit = errors.New("to allow more, raise the broker's limit for the topic and for its dead-letter topic (TOPIC.dlq by default) " +
	"or poison topic, and then MaxMessageBytes (in a pipeline's Config.Publisher or Transport, or a router's Config), " +
	"MaxRecordBytes of any publisher or adapter from package outbox, and the limit of the command millrace")

const (
	// DefaultMaxRecordBytes is a little below the 1,048,588 bytes that a Kafka broker accepts by default. The difference leaves
	// room for the headers of a dead letter.
	DefaultMaxRecordBytes = 1_000_000

	// DefaultMaxRows is the default of outbox.PublisherConfig.MaxRows. It also limits how many different statements a driver has to
	// cache.
	DefaultMaxRows = 100
)

// MaxColumnLength is the limit, in bytes, for texts that are indexed or shown to people.
const MaxColumnLength = 255
