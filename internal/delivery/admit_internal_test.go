package delivery

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
)

func TestAnInterruptedWaitForTheDatabaseGivesItsPermitBack(t *testing.T) {
	closing := make(chan struct{})
	close(closing)
	c := Config{Permits: make(Permits, 1), Outage: &Outage{over: make(chan struct{}), closing: closing}}
	require.ErrorIs(t, c.awaitPermit(t.Context()), inbox.ErrInfrastructure)
	require.Empty(t, c.Permits)
}

// An attempt would fail on the nack, and its nil would let the subscriber acknowledge an event that has had no effect.
func TestARetryOfAMessageWhoseNackWentUnseenMakesNoAttempt(t *testing.T) {
	var effect Effect
	effect.missesNacks.Store(true)
	d := New(event.New("x", nil))
	d.Identify("billing")
	d.Message.Nack()
	ended, err := effect.AwaitResume(&d)
	require.True(t, ended)
	require.ErrorIs(t, err, errNackUnseen)
}
