package delivery

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
)

func TestAnInterruptedWaitForTheDatabaseGivesItsPermitBack(t *testing.T) {
	closing := make(chan struct{})
	close(closing)
	c := Config{Permits: make(Permits, 1), Outage: &Outage{over: make(chan struct{}), closing: closing}}
	require.ErrorIs(t, c.awaitPermit(t.Context()), inbox.ErrInfrastructure)
	require.Empty(t, c.Permits)
}
