package migrations

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyLockWaitLetsTheWaitForTheOutboxGrow(t *testing.T) {
	for longest, want := range map[time.Duration]string{
		lockTimeout:     "[200ms 200ms 200ms 200ms 200ms 200ms 200ms 200ms 200ms]",
		3 * time.Second: "[200ms 400ms 800ms 1600ms 3000ms 3000ms 3000ms 200ms 3000ms]",
	} {
		p, now := patience{longest: longest}, time.Now()
		var waits []string
		for _, tx := range []string{"a", "b", "c", "d", "e", "dump", "dump", "f", "g"} {
			lock := p.lock("alter table {{schema}}.inbox add column a int;\nalter table {{schema}}.outbox add column a int;")
			require.Equal(t, longest > lockTimeout, slices.Contains(p.awaited, "outbox"))
			waits, now = append(waits, strings.Trim(lock[strings.LastIndex(lock, " "):], " ';\n")), now.Add(p.wait())
			now = now.Add(p.failed([]string{tx}, now))
		}
		require.Equal(t, want, fmt.Sprint(waits))
	}
}

func TestTheWaitGrowsOnlyWhileItCanHelp(t *testing.T) {
	p, now := patience{longest: lockTimeout}, time.Now()
	p.lock("alter table {{schema}}.inbox add column a int;")
	var waits []time.Duration
	for _, tx := range []string{"a", "b", "c", "d", "e", "dump", "dump", "dump", "f", "g"} {
		waits, now = append(waits, p.wait()), now.Add(p.wait())
		now = now.Add(p.failed([]string{tx}, now))
	}
	require.Equal(t, "[200ms 400ms 800ms 1.6s 3.2s 5s 5s 200ms 200ms 5s]", fmt.Sprint(waits))
}
