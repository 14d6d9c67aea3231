// Package unexplained marks the errors of publishers that cannot say whether the event or the broker is at fault.
package unexplained

import (
	"errors"

	"github.com/millrace-go/millrace/event"
)

type markedError struct{ error }

func (e markedError) Unwrap() error { return e.error }

// Mark marks err, unless it is nil or already says what it concerns.
func Mark(err error) error {
	if err == nil || event.IsPermanent(err) || errors.Is(err, event.ErrTopicUnavailable) || errors.Is(err, event.ErrNotAttempted) {
		return err
	}
	return markedError{err}
}

// Is reports whether Mark has marked err.
func Is(err error) bool { return err != nil && errors.As(err, new(markedError)) }
