package router

import (
	"errors"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/failure"
)

// eventError carries the log keys of an event to eventLogger. Watermill's router logs a handler's error with only the
// message's UUID and the handler's name.
type eventError struct {
	error
	fields watermill.LogFields
}

func (e *eventError) Unwrap() error { return e.error }

// eventLogger adds the keys of an eventError to its log line.
type eventLogger struct{ watermill.LoggerAdapter }

func (l eventLogger) Error(text string, err error, fields watermill.LogFields) {
	if named, ok := errors.AsType[*eventError](err); ok {
		fields = fields.Add(named.fields)
		if failure.DiskFull(err) { // the router's outage logs that once for all events
			l.Debug(text, fields.Add(watermill.LogFields{"error": err.Error()}))
			return
		}
	}
	l.LoggerAdapter.Error(text, err, fields)
}

func (l eventLogger) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return eventLogger{l.LoggerAdapter.With(fields)}
}
