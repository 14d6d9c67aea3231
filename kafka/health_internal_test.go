package kafka

import (
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestWhatEndsAFailureToConnect(t *testing.T) {
	broker, other, seed := kgo.BrokerMetadata{NodeID: 0}, kgo.BrokerMetadata{NodeID: 1}, kgo.BrokerMetadata{NodeID: math.MinInt32}
	refused := errors.New("refused")
	answer := func(from kgo.BrokerMetadata, key kmsg.Key) func(readWatcher) {
		return func(w readWatcher) { w.OnBrokerE2E(from, key.Int16(), kgo.BrokerE2E{}) }
	}
	for name, c := range map[string]struct {
		failing kgo.BrokerMetadata
		then    func(readWatcher)
		want    error
	}{
		"heartbeat on an open connection": {broker, answer(broker, kmsg.Heartbeat), refused},
		"fetch from another broker":       {broker, answer(other, kmsg.Fetch), refused},
		"fetch from the broker":           {broker, answer(broker, kmsg.Fetch), nil},
		"any answer, for a seed":          {seed, answer(other, kmsg.Metadata), nil},
		"no further attempt":              {broker, func(readWatcher) { <-time.After(failureMemory + time.Second) }, nil},
		"heartbeat after connecting": {broker, func(w readWatcher) {
			w.OnBrokerConnect(broker, 0, nil, nil)
			answer(broker, kmsg.Heartbeat)(w)
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := readWatcher{&failures{}}
				w.OnBrokerConnect(c.failing, 0, nil, refused)
				<-time.After(readGrace)
				w.OnBrokerConnect(c.failing, 0, nil, refused)
				c.then(w)
				_, err := w.reads.longest()
				require.ErrorIs(t, err, c.want)
			})
		})
	}
}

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
