package router_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

type brokerError struct{ cause error }

func (e *brokerError) Error() string { return e.cause.Error() }
func (e *brokerError) Unwrap() error { return e.cause }

// carelessPublisher returns a nil pointer as its first error.
type carelessPublisher struct{ calls atomic.Int32 }

func (p *carelessPublisher) Publish(string, ...*message.Message) error {
	if p.calls.Add(1) == 1 {
		return (*brokerError)(nil)
	}
	return nil
}

func (*carelessPublisher) Close() error { return nil }

type panickingTracer struct{}

func (panickingTracer) StartStep(event.Step, *message.Message) func(event.StepResult) {
	return func(event.StepResult) { panic("no span") }
}

func TestTheRelaySurvivesABrokenErrorAndAPanickingTracer(t *testing.T) {
	t.Parallel()
	db, publisher := testkit.Migrated(t), &carelessPublisher{}
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('e-1', 'orders')")
	logger := watermill.NewCaptureLogger()
	r, err := router.New(db, router.Config{Publisher: publisher, Tracer: panickingTracer{}}, logger)
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	require.Eventually(t, func() bool { return publisher.calls.Load() == 2 && r.Health(t.Context()) == nil }, time.Minute, 5*time.Millisecond)
	require.NoError(t, r.Close())
	require.NoError(t, <-ended)
	require.EqualValues(t, 2, publisher.calls.Load())
	var panics []any
	for _, line := range logger.Captured()[watermill.ErrorLogLevel] {
		if line.Msg == "A hook panicked and is ignored" {
			panics = append(panics, line.Fields["event_id"])
		}
	}
	require.Equal(t, []any{"e-1", "e-1"}, panics)
}
