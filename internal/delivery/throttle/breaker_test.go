package throttle_test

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
		b.Failed(fmt.Sprint(key), untried, errDown)
	}
}

func opened() throttle.Throttle {
	b := throttle.NewBreaker(watermill.NopLogger{})
	fail(b, 5, true)
	return throttle.Throttle{Breaker: b}
}

func TestFiveKeysInARowOpen(t *testing.T) {
	b := throttle.NewBreaker(watermill.NopLogger{})
	fail(b, 4, true)
	fail(b, 4, true)
	fail(b, 100, false)
	assert.False(t, b.Failing())
	b.Succeeded()
	b.Failed("fifth", true, errDown)
	assert.False(t, b.Failing())
	fail(b, 4, true)
	assert.True(t, b.Failing())
	assert.False(t, throttle.Throttle{Breaker: b}.Admits(&throttle.Ticket{}))
}

func TestTrialsPreferUntriedEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, began, passed := opened(), time.Now(), make(chan bool)
		for _, untried := range []bool{false, false, false, true, true} {
			go func() {
				var ticket throttle.Ticket
				assert.NoError(t, g.Wait(t.Context(), untried, &ticket))
				assert.True(t, g.Admits(&ticket))
				passed <- untried
			}()
		}
		assert.Equal(t, []bool{true, true, false}, []bool{<-passed, <-passed, <-passed})
		g.Breaker.Succeeded()
		<-passed
		<-passed
		assert.Equal(t, 3*time.Second, time.Since(began))
	})
}

func TestOldTicketLapses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := opened()
		var ticket throttle.Ticket
		for _, valid := range []bool{false, true} { // the second ticket lasts twice as long
			require.NoError(t, g.Wait(t.Context(), true, &ticket))
			<-time.After(1500 * time.Millisecond)
			assert.Equal(t, valid, g.Admits(&ticket))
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
