package delivery_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/delivery/throttle"
)

var errDown = errors.New("HTTP 503")

func fail(b *throttle.Breaker, keys int, untried bool) {
	for key := range keys {
		b.Failed(throttle.Failure{Key: fmt.Sprint(key), Untried: untried, Err: errDown})
	}
}

func opened() throttle.Throttle {
	b := throttle.NewBreaker(true, watermill.NopLogger{})
	fail(b, 5, true)
	return throttle.Throttle{Breaker: b}
}

func TestFiveKeysInARowOpen(t *testing.T) {
	b := throttle.NewBreaker(true, watermill.NopLogger{})
	fail(b, 4, true)
	fail(b, 4, true)
	fail(b, 100, false)
	assert.False(t, b.Failing())
	b.Succeeded(true)
	b.Failed(throttle.Failure{Key: "fifth", Untried: true, Err: errDown})
	assert.False(t, b.Failing())
	fail(b, 4, true)
	assert.True(t, b.Failing())
	assert.False(t, throttle.Throttle{Breaker: b}.Admits(&throttle.Reservation{}))
}

func TestManyFirstTriesOfSeveralKeysOpen(t *testing.T) {
	for keys, opens := range map[int]bool{1: false, 2: true} {
		b := throttle.NewBreaker(true, watermill.NopLogger{})
		for range 18 / keys {
			fail(b, keys, true)
		}
		assert.False(t, b.Failing())
		fail(b, keys, true)
		fail(b, keys, true)
		assert.Equal(t, opens, b.Failing())
	}
}

func TestFailingRetriesSlowDownWithoutAnAlarm(t *testing.T) {
	b := throttle.NewBreaker(true, watermill.NopLogger{})
	admits := func() bool { return throttle.Throttle{Breaker: b}.Admits(&throttle.Reservation{}) }
	for key := range 100 {
		b.Failed(throttle.Failure{Key: fmt.Sprint(key), Pending: true, Err: errDown})
	}
	fail(b, 19, false)
	assert.True(t, admits())
	fail(b, 1, false)
	assert.False(t, admits())
	assert.False(t, b.Failing())
	fail(b, 5, true)
	assert.True(t, b.Failing(), "first tries still prove an outage")
	b.Succeeded(false)
	assert.True(t, admits())
}

func TestAPolledProviderOpensOnlyForAnOutage(t *testing.T) {
	for name, outage := range map[string]func(*throttle.Breaker){
		"another error":       func(b *throttle.Breaker) { fail(b, 1, false) },
		"no success for long": func(*throttle.Breaker) { <-time.After(time.Minute) },
		"it was not polled":   func(b *throttle.Breaker) { b.Succeeded(true) },
	} {
		synctest.Test(t, func(t *testing.T) {
			b := opened().Breaker
			opensForWaits := func() bool {
				for key := range 100 {
					b.Failed(throttle.Failure{Key: fmt.Sprint(key), Untried: true, Pending: true, Err: errDown})
				}
				return b.Failing()
			}
			b.Succeeded(false)
			assert.False(t, opensForWaits(), name)
			outage(b)
			assert.True(t, opensForWaits(), name)
		})
	}
}

func TestLastingFailuresAreLoggedOnce(t *testing.T) {
	for name, c := range map[string]struct {
		mayOpen, pending bool
		keys, lines      int
		gap              time.Duration
	}{
		"too few keys to open": {mayOpen: true, keys: 3, gap: 10 * time.Second, lines: 1},
		"without a breaker":    {keys: 100, gap: 10 * time.Second, lines: 1},
		"for a moment":         {keys: 3, gap: time.Second},
		"now and then":         {keys: 1, gap: time.Hour},
		"not ready yet":        {keys: 3, gap: 10 * time.Second, pending: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			log := watermill.NewCaptureLogger()
			b := throttle.NewBreaker(c.mayOpen, log)
			for round := range 5 {
				for key := range c.keys {
					b.Failed(throttle.Failure{Key: fmt.Sprint(key), Untried: round == 0, Pending: c.pending, Err: errDown})
				}
				<-time.After(c.gap)
			}
			assert.False(t, b.Failing(), name)
			assert.True(t, throttle.Throttle{Breaker: b}.Admits(&throttle.Reservation{}), name)
			b.Succeeded(true)
			assert.Len(t, log.Captured()[watermill.ErrorLogLevel], c.lines, name)
			assert.Len(t, log.Captured()[watermill.InfoLogLevel], c.lines, name)
		})
	}
}

func TestUntriedAndDueEventsShareTheTrials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, began, passed := opened(), time.Now(), make(chan bool)
		for _, untried := range []bool{false, false, true, true, true, true, true, true} {
			go func() {
				var reservation throttle.Reservation
				assert.NoError(t, g.Wait(t.Context(), untried, &reservation))
				assert.True(t, g.Admits(&reservation))
				passed <- untried
			}()
		}
		for _, untried := range []bool{true, false, true, false, true, true} {
			assert.Equal(t, untried, <-passed)
		}
		g.Breaker.Succeeded(true)
		<-passed
		<-passed
		assert.Equal(t, 6*time.Second, time.Since(began))
	})
}

func TestOldReservationLapses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := opened()
		var reservation throttle.Reservation
		for _, valid := range []bool{false, true} { // the second reservation lasts twice as long
			require.NoError(t, g.Wait(t.Context(), true, &reservation))
			<-time.After(1500 * time.Millisecond)
			assert.Equal(t, valid, g.Admits(&reservation))
		}
	})
}

func TestIdleBreakerIsNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := opened()
		<-time.After(time.Hour)
		assert.False(t, g.Breaker.Failing())
	})
}
