package delivery_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
)

func TestAParkedEventBehindARunningHandlerKeepsItsClaimUntilItsTopicMoves(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.park, s.err = delivery.Park{MaxRounds: 5, MinDelay: time.Millisecond}, errDeclined
	s.earlier(s.start(placed), record(t.Context(), "e1", "{}"))
	permit := transport.NewTopicPermit()
	permit.Enter()
	defer permit.Take(t.Context(), false)()
	s.config.TopicPermit = permit
	consumer, err := delivery.NewConsumer(s.config, s.config.Routes.Handle, false)
	require.NoError(t, err)

	msg, renewing := watchClaim(s.nextRound())
	answered := make(chan answer, 1)
	go func() { answered <- answerOf(consumer, msg) }()
	require.Eventually(t, renewing.Load, time.Minute, time.Millisecond)
	permit.Leave()
	require.Equal(t, nack, testkit.Receive(t, answered))
	require.Zero(testkit.Promise(t), s.attempts)
	require.False(t, renewing.Load())
}
