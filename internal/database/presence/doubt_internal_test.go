package presence

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAProcessDoubtsOnceAndOnlyWhileItLooksKilled(t *testing.T) {
	const earliestTakeover = (killedAfter - 1) * interval
	for name, c := range map[string]struct {
		enlisted, recovers bool
		doubts             int64
	}{
		"it stays cut off":    {enlisted: true, doubts: 1},
		"it recovers in time": {enlisted: true, recovers: true},
		"it has no names":     {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var doubts atomic.Int64
				p := &Process{holders: []*Holder{{}, {Doubt: func() { doubts.Add(1) }}}}
				p.enlisted.Store(c.enlisted)
				p.Lost()
				<-time.After(interval)
				p.Lost() // a further failure must not postpone the doubt
				if c.recovers {
					p.cancelDoubt()
				}
				<-time.After(earliestTakeover - interval - time.Nanosecond)
				require.Equal(t, c.doubts, doubts.Load())
				<-time.After(time.Minute)
				require.Equal(t, c.doubts, doubts.Load())
			})
		})
	}
}
