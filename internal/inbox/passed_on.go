package inbox

// A service that passes a message on to a second topic keeps its event_id. If Millrace has generated that id, the service may not know
// of it, and the second message may be an event of its own. But a mirror of the first topic has the same records. So if a consumer
// reads both topics, an operator must decide. If the consumer has left the first topic, that topic was renamed, and the message is a
// duplicate.

import (
	"context"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/format/header"
)

// ErrPassedOn means that the consumer has a row for the event's generated id from another topic that it reads. Each such error also
// matches ErrPayloadMismatch, because the event is treated in the same way. Its dead letter has a header.PassedOnID.
var ErrPassedOn = errors.New("one generated event_id on two topics")

type passedOnError struct{ first, second string }

func (e passedOnError) Error() string {
	return fmt.Sprintf("%v: the consumer has this event from %s already; if a service has passed it on to %s, replay it with --override, "+
		"and let that service delete the metadata event_id; if that topic is a mirror, discard it, and let the producer set event_id",
		ErrPassedOn, e.first, e.second)
}

func (passedOnError) Is(target error) bool {
	return target == ErrPassedOn || target == ErrPayloadMismatch
}

// checkDuplicate takes a delivery whose id and payload have a row from the topic first. It returns a permanent ErrPassedOn unless that
// delivery is a duplicate.
func (s *Store) checkDuplicate(ctx context.Context, e *Event, first string) error {
	second := e.Delivery.Topic
	if first == second || first == "" || second == "" {
		return nil
	}
	isPoisonCopy := header.FailedOn(e.Headers) != "" && e.Returned.RecordID == "" // it is the same event on another topic
	if header.IsGenerated(e.ID, e.Headers) && !isPoisonCopy {
		switch reads, err := roster.Reads(ctx, s.db, s.schema, e.Consumer, first); {
		case err != nil:
			return infrastructure("wait for the consumer's subscriptions", err)
		case reads:
			return event.Permanent(fmt.Errorf("inbox: %w", passedOnError{first, second}))
		}
	}
	s.reportOtherTopic(e, first)
	return nil
}
