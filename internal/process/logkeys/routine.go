package logkeys

import "github.com/ThreeDotsLabs/watermill"

// Summarising is the logger of a service that reports the start and the stop of its parts itself.
type Summarising interface {
	Routine(text string, fields watermill.LogFields)
}

// Routine logs that a part has started or stopped: at Info, unless the logger is Summarising.
func Routine(logger watermill.LoggerAdapter, text string, fields watermill.LogFields) {
	if service, ok := logger.(Summarising); ok {
		service.Routine(text, fields)
	} else {
		logger.Info(text, fields)
	}
}
