// Package lifelog reports a service's start and stop in three lines, instead of several for each of its parts.
package lifelog

import (
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/process/logkeys"
)

// version is the release that this code belongs to. A program that is built from a clone has none in its build information.
const version = "0.15.0"

// Lifecycle logs the stages of one service. A nil Lifecycle logs nothing.
type Lifecycle struct {
	logger  watermill.LoggerAdapter
	watched atomic.Bool
}

// Begin logs the version and the settings.
func Begin(logger watermill.LoggerAdapter, settings watermill.LogFields) *Lifecycle {
	logger.Info("Millrace is starting", settings.Add(watermill.LogFields{"version": version}))
	return &Lifecycle{logger: logger}
}

// Watch logs that the service is ready once running and setUp are closed. Call the result when the service has stopped, or has failed
// to start. Only the first call of Watch counts, because a service runs once.
func (l *Lifecycle) Watch(running, setUp <-chan struct{}, consumers []string) (stopped func()) {
	if l == nil || l.watched.Swap(true) {
		return func() {}
	}
	ended := make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		for _, stage := range []<-chan struct{}{setUp, running} {
			select {
			case <-stage:
			case <-ended:
				return
			}
		}
		l.logger.Info("Millrace is ready", watermill.LogFields{"consumers": strings.Join(consumers, ",")})
	})
	return func() {
		close(ended)
		watching.Wait()
		l.logger.Info("Millrace has stopped", nil)
	}
}

// Quiet returns a logger that lowers the routine lines of a service's parts to Debug. Any other line keeps its level.
func Quiet(logger watermill.LoggerAdapter) watermill.LoggerAdapter {
	if _, silent := logger.(watermill.NopLogger); silent {
		return logger // some parts recognise this type, and leave a line that is due only once to another logger
	}
	return quiet{logger}
}

type quiet struct{ watermill.LoggerAdapter }

var _ logkeys.Summarising = quiet{}

func (q quiet) Routine(text string, fields watermill.LogFields) { q.Debug(text, fields) }

// Info knows the routine lines of Watermill's router by their text, because nothing else marks them.
func (q quiet) Info(text string, fields watermill.LogFields) {
	switch text {
	case "Adding handler", "Running router handlers", "Starting handler",
		"Closing router", "Subscriber stopped", "Waiting for messages", "All messages processed", "Router closed":
		q.Debug(text, fields)
	default:
		q.LoggerAdapter.Info(text, fields)
	}
}

func (q quiet) With(fields watermill.LogFields) watermill.LoggerAdapter {
	return quiet{q.LoggerAdapter.With(fields)}
}
