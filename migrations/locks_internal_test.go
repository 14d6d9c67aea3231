package migrations

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheWaitGrowsOnlyWhileItCanHelp(t *testing.T) {
	p, now := patience{tables: []string{"inbox"}}, time.Now()
	var waits []time.Duration
	for _, tx := range []string{"a", "b", "c", "d", "e", "dump", "dump", "dump", "f", "g"} {
		waits, now = append(waits, p.wait()), now.Add(p.wait())
		now = now.Add(p.failed([]string{tx}, now))
	}
	require.Equal(t, "[200ms 400ms 800ms 1.6s 3.2s 5s 5s 200ms 200ms 5s]", fmt.Sprint(waits))
}
