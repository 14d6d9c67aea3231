package router

import (
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/middleware"
)

// eventError carries the log keys of an event to eventLogger. Watermill's router logs a handler's error with only the
// message's UUID and the handler's name.
type eventError struct {
	error
	fields watermill.LogFields
}

func (e *eventError) Unwrap() error { return e.error }

// nameEvent is a middleware that turns each error into an eventError.
func nameEvent(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		produced, err := h(msg)
		if err != nil {
			err = &eventError{err, middleware.LogFields(msg)}
		}
		return produced, err
	}
}

// eventLogger adds the keys of an eventError to its log line.
type eventLogger struct{ watermill.LoggerAdapter }

func (l eventLogger) Error(text string, err error, fields watermill.LogFields) {
	if named, ok := errors.AsType[*eventError](err); ok {
		fields = fields.Add(named.fields)
	}
	l.LoggerAdapter.Error(text, err, fields)
}

func (l eventLogger) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return eventLogger{l.LoggerAdapter.With(fields)}
}
