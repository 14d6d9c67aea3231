package event

import (
	"errors"
	"time"

	"github.com/millrace-go/millrace/internal/base/sentinel"
)

// ErrNotAttempted means that a message was certainly not sent. Either an earlier message failed, or the sender lost the right to
// send. The relay sends the message later and counts no attempt.
var ErrNotAttempted = errors.New("not attempted")

// ErrTopicUnavailable matches errors that concern a whole topic: it is missing, forbidden, or has changed. The events of that
// topic wait, and other topics continue.
var ErrTopicUnavailable = errors.New("topic unavailable")

type permanentError struct{ err error }

func (e *permanentError) Error() string { return e.err.Error() }
func (e *permanentError) Unwrap() error { return e.err }

// Permanent marks an error that no retry can fix. The event becomes a dead letter at once. All other errors are transient.
// Permanent(nil) returns nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &permanentError{err}
}

// IsPermanent reports whether Permanent marked err or an error that it wraps.
func IsPermanent(err error) bool {
	var p *permanentError
	return errors.As(err, &p)
}

// RetryAfter marks a handler's error with the time to wait, such as that of the HTTP header Retry-After. The event is then parked: it
// waits in the inbox for this time, at most for a day, and is delivered again. This works even if you have not configured
// middleware.Park. Park.Policy decides whether later events of its key wait.
//
// The error does not count as a failed attempt, but each wait counts as one of Park.MaxRounds. If MaxRounds is 0, the limit is the time
// Park.For. Without either setting, the limit is a day under a pipeline's Middleware or in a handlers.Call route, and 100 waits in a
// chain of your own. Other handlers of Consume and Handle get a day or 100 waits, whichever lasts longer. Beyond the limit, the event
// becomes a dead letter.
//
// RetryAfter has no effect on an error that is also marked as [Permanent]. It also has no effect where nothing can park the event, as
// in your own chain of middleware without middleware.DeadLetter.
//
// A Kafka Unmarshaler can return it too: see kafka.SubscriberConfig.Unmarshaler.
//
// With a wait of 0 or less, the event gets the delays of middleware.Park. RetryAfter returns nil if err is nil.
func RetryAfter(err error, wait time.Duration) error {
	if err == nil {
		return nil
	}
	return &sentinel.RetryAfter{Err: err, Wait: min(max(wait, 0), 24*time.Hour)}
}

type classified struct {
	err   error
	class string
}

func (e *classified) Error() string { return e.err.Error() }
func (e *classified) Unwrap() error { return e.err }

// Classify gives an error a short class name, such as "too_large". Failures are counted and grouped by class. Classify returns
// nil if err is nil.
func Classify(err error, class string) error {
	if err == nil {
		return nil
	}
	return &classified{err, class}
}

// Class returns the class that Classify gave to err or to an error that it wraps. It returns "" if there is none.
func Class(err error) string {
	if c, ok := errors.AsType[*classified](err); ok {
		return c.class
	}
	return ""
}
