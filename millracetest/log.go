package millracetest

import (
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
)

// testLog writes the router's error lines to the test's log, because some mistakes show nowhere else.
type testLog struct {
	watermill.NopLogger

	mu sync.Mutex
	t  testing.TB // nil after the test; a handler may outlive it
}

func (l *testLog) Error(msg string, err error, fields watermill.LogFields) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.t != nil {
		l.t.Logf("millracetest: %s: %v %v", msg, explainRefusal(err), fields)
	}
}

func (l *testLog) With(watermill.LogFields) watermill.LoggerAdapter { return l }

func (l *testLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.t = nil
}
