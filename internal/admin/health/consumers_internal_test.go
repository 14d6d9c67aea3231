package health

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAConsumerIsBehindOnlyOnceItsEventsWait(t *testing.T) {
	now, earlier := time.Now().Add(time.Hour), time.Now().Add(-time.Hour)
	for name, c := range map[string]struct {
		Consumer
		want string
	}{
		"young events":           {Consumer{Lag: 900, Oldest: 600 * time.Millisecond}, "keeping up"},
		"old events":             {Consumer{Lag: 1, Oldest: time.Minute, LastActive: &now}, "behind"},
		"few of unknown age":     {Consumer{Lag: 3, LastActive: &now}, "keeping up"},
		"many of unknown age":    {Consumer{Lag: 900, LastActive: &now}, "behind"},
		"few, and no activity":   {Consumer{Lag: 3, LastActive: &earlier}, "behind"},
		"young, and dead events": {Consumer{Lag: 3, Oldest: time.Second, Dead: 1}, "dead letters"},
	} {
		c.State = "behind"
		require.Equal(t, c.want, c.Standing(), name)
	}
}
