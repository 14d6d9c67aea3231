package kafka

import "github.com/millrace-go/millrace/kafka/internal/producer"

var (
	// ErrClosed means that the publisher or subscriber is closed.
	ErrClosed = producer.ErrClosed
	// ErrUnknownTopic means that the topic or the partition does not exist.
	ErrUnknownTopic = producer.ErrUnknownTopic
	// ErrTooLarge means that a record exceeds MaxMessageBytes, or that the broker refused it as too large even alone in a batch.
	ErrTooLarge = producer.ErrTooLarge
)
