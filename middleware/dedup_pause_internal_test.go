package middleware

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/delivery"
)

// An attempt would fail on the nack, and its nil would let the subscriber acknowledge an event that has had no effect.
func TestARetryOfAMessageWhoseNackWentUnseenMakesNoAttempt(t *testing.T) {
	var wait pauseWait
	wait.missesNacks.Store(true)
	d := delivery.New(event.New("x", nil))
	d.Identify("billing")
	d.Message.Nack()
	ended, err := wait.awaitResume(&d, 0)
	require.True(t, ended)
	require.ErrorIs(t, err, errNackUnseen)
}
