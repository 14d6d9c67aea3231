package testkit_test

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// failing is a test whose failure ends only its goroutine.
type failing struct {
	testing.TB
	said string
}

func (f *failing) Errorf(format string, args ...any) { f.said += fmt.Sprintf(format, args...) }
func (*failing) FailNow()                            { runtime.Goexit() }

func failureOf(t *testing.T, wait func(testing.TB)) string {
	f := &failing{TB: t}
	var waiting sync.WaitGroup
	waiting.Go(func() { wait(f) })
	waiting.Wait()
	return f.said
}

func TestAWaitEndsWhenItsValueStandsStill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wait := func(want, last int) string {
			began := time.Now()
			slowly := func() int { return min(int(time.Since(began)/(30*time.Second)), last) }
			return failureOf(t, func(t testing.TB) { testkit.EventuallyEqual(t, want, slowly, time.Minute, time.Second) })
		}
		require.Empty(t, wait(10, 10))
		require.Contains(t, wait(10, 4), "got 4, want 10 after 3m0s")
		require.Contains(t, wait(-1, 1000), "after 10m0s", "endless progress must not hang the test")
	})
}

func TestAWaitLastsWhileEventsFinishAndThenNamesTheMissingOnes(t *testing.T) {
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) select 'e-' || n, 'orders' from generate_series(1, 5) n")
	synctest.Test(t, func(t *testing.T) {
		checks := 0
		finishThree := func() bool {
			if checks++; checks <= 3 {
				testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash)
					values ('billing', $1, 'done', 'orders', sha256(''))`, fmt.Sprint("e-", checks))
			}
			return false
		}
		said := failureOf(t, func(t testing.TB) { testkit.Eventually(t, finishThree, time.Minute, time.Minute) })
		require.Contains(t, said, "after 3m0s")
		require.Contains(t, said, "2 not finished by billing: e-4 e-5")
		require.Contains(t, said, "5 pending in the outbox")
	})
}
