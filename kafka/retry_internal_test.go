package kafka

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A leader drops a stopped follower after at most 1.5 times replica.lag.time.max.ms, which is 30 s by default.
func TestDefaultDeliveryTimeoutOutlastsAStoppedFollower(t *testing.T) {
	var config PublisherConfig
	config.setDefaults()
	require.Greater(t, config.DeliveryTimeout.Seconds(), 45.0)
}

func TestLastingFailureIsLoggedAgainWithItsDuration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged failures
		var durations []any
		for range 450 {
			if fields := (map[string]any{}); logged.worthLogging("refused", fields) {
				durations = append(durations, fields["failing_for"])
			}
			<-time.After(time.Second)
		}
		require.Equal(t, []any{nil, "1m0s", "3m0s", "7m0s"}, durations)
	})
}

func TestAnsweredLookupOutweighsAConcurrentFailure(t *testing.T) {
	t.Parallel()
	p, d := &Publisher{sends: sends{open: map[any]openSend{}}}, &destination{}
	p.sends.begin(d, "orders")
	p.sends.begin(d, "orders")
	p.sends.end(d, nil)
	p.sends.end(d, errNoAnswer)
	require.NoError(t, p.Health())
}
