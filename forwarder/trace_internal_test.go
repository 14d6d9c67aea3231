package forwarder

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
)

func TestNoTracerAllocatesNothing(t *testing.T) {
	msg := event.New("x", nil)
	require.Zero(t, testing.AllocsPerRun(1000, func() { new(batchPublisher).startSends("orders", msg).end(0, event.Receipt{}, nil) }))
}
