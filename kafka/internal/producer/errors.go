package producer

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/sentinel"
)

// Package kafka exports these errors, and says what they mean.
var (
	ErrClosed       = sentinel.New(sentinel.Closed, "closed")
	ErrUnknownTopic = fmt.Errorf("unknown topic or partition, create it or allow AllowAutoTopicCreation (kafka.create_topics): %w", event.ErrTopicUnavailable)
	ErrTopicDenied  = fmt.Errorf("topic forbidden: %w", event.ErrTopicUnavailable)
	ErrTooLarge     = errors.New("record too large")
	ErrClock        = fmt.Errorf("this machine's clock is too far from the broker's, synchronise them or raise the topic's "+
		"message.timestamp.after.max.ms and message.timestamp.before.max.ms: %w", event.ErrTopicUnavailable)
)

// isFinal reports whether the batch must not be tried again: its lease has ended, or the broker would also refuse a retry.
func isFinal(err error) bool {
	if errors.Is(err, errLeaseEnded) {
		return true
	}
	var refused *kerr.Error
	return isTooLarge(err) || errors.As(err, &refused) && !refused.Retriable && !isOutOfSequence(err)
}

// isOutOfSequence reports whether the broker has lost this producer's sequence, for example because its records expired. The send
// queue then needs another producer id.
func isOutOfSequence(err error) bool {
	return errors.Is(err, kerr.OutOfOrderSequenceNumber) || errors.Is(err, kerr.UnknownProducerID) ||
		errors.Is(err, kerr.InvalidProducerEpoch) || errors.Is(err, kerr.InvalidProducerIDMapping)
}

// isRecordError reports whether the broker refused the batch because of its content.
func isRecordError(err error) bool {
	return isTooLarge(err) || errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.InvalidTimestamp)
}

func isTooLarge(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) || errors.Is(err, errRequestTooLarge)
}

// classify turns the broker's error for a batch into the error that the caller gets. If a message is at fault, the error is marked as
// permanent. If the whole topic takes no messages, it matches event.ErrTopicUnavailable. Other errors stay as they are.
//
// If the broker refuses a timestamp, and all timestamps of the batch came from this machine's clock, the clock is at fault and not a
// message. The error is then ErrClock.
func classify(err error, chunk []item) error {
	switch {
	case errors.Is(err, kerr.InvalidTimestamp) && !slices.ContainsFunc(chunk, func(it item) bool { return !it.byClock }):
		return fmt.Errorf("%w: %w", ErrClock, err)
	case errors.Is(err, kerr.UnsupportedForMessageFormat), errors.Is(err, kerr.UnsupportedCompressionType):
		return fmt.Errorf("the topic refuses the format of the batches, check Compression (kafka.compression) and the topic's "+
			"message.format.version: %w: %w", event.ErrTopicUnavailable, err)
	case isTooLarge(err):
		return event.Permanent(event.Classify(fmt.Errorf("%w: %w", ErrTooLarge, err), "too_large"))
	case errors.Is(err, kerr.InvalidTopicException):
		return event.Permanent(event.Classify(err, "invalid_topic"))
	case isRecordError(err):
		return event.Permanent(event.Classify(err, "invalid_record"))
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return fmt.Errorf("%w: %w", ErrTopicDenied, err)
	}
	return err
}
