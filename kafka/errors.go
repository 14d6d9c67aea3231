package kafka

import "github.com/millrace-go/millrace/kafka/internal/producer"

var (
	// ErrClosed means that the publisher or subscriber is closed.
	ErrClosed = producer.ErrClosed
	// ErrUnknownTopic means that the topic or the partition does not exist.
	ErrUnknownTopic = producer.ErrUnknownTopic
	// ErrTopicDenied means that Kafka's access rules forbid the topic.
	ErrTopicDenied = producer.ErrTopicDenied
	// ErrTooLarge means that a record exceeds MaxMessageBytes, or that the broker refused it as too large even alone in a batch.
	ErrTooLarge = producer.ErrTooLarge
	// ErrClock means that the broker refuses this machine's time as a record's timestamp. Kafka 4 by default refuses a timestamp
	// that is more than an hour ahead.
	ErrClock = producer.ErrClock
)
