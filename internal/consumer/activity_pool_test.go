package consumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAPoolOfTwoMayBeFullForLongerWhileNoHandlerRuns(t *testing.T) {
	for size, soon := range map[int]bool{2: false, 3: true} {
		monitored(t, func(t *testing.T, r rig) {
			r.db.SetMaxOpenConns(size)
			for range size + 1 {
				go func() {
					if conn, err := r.db.Conn(t.Context()); err == nil {
						defer conn.Close()
						<-t.Context().Done()
					}
				}()
			}
			pass(6 * time.Second)
			require.Equal(t, soon, r.monitor.PoolUsedUp())
			pass(6 * time.Second)
			require.True(t, r.monitor.PoolUsedUp())
		})
	}
}
