package middleware

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
)

func TestNoTracerAllocatesNothing(t *testing.T) {
	apply := func(msg *message.Message) ([]*message.Message, error) {
		traceOutcome(msg.Context(), "applied", "")
		return nil, loggable(nil)
	}
	handle := Trace{}.Middleware(func(msg *message.Message) ([]*message.Message, error) { return traceAttempt(apply, msg) })
	msg := event.New("x", nil)
	var err error
	require.Zero(t, testing.AllocsPerRun(1000, func() { _, err = handle(msg) }))
	require.NoError(t, err)
}
