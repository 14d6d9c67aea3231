//go:build full

package pipeline_test

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestASendThatHangsIsReportedUntilItEnds(t *testing.T) {
	t.Parallel()
	db, logger, opened := testkit.Migrated(t), watermill.NewCaptureLogger(), make(chan struct{})
	open := sync.OnceFunc(func() { close(opened) })
	defer open()
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('e-1', $1)", testkit.Topic(t, 1))
	hang := func(h message.HandlerFunc) message.HandlerFunc {
		<-opened
		return h
	}
	p, err := pipeline.New(db, pipeline.Config{
		Brokers: testkit.Kafka(t), Forwarder: forwarder.Config{Middlewares: []message.HandlerMiddleware{hang}},
	}, logger)
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- p.Run(t.Context()) }()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		assert.ErrorContains(c, p.Health(t.Context()), "a send of the relay has had no answer")
	}, time.Minute, 100*time.Millisecond)

	open()
	require.Eventually(t, func() bool { return p.Health(t.Context()) == nil }, time.Minute, 100*time.Millisecond)
	require.NoError(t, p.Close())
	require.NoError(t, <-ended)
	require.True(t, slices.ContainsFunc(logger.Captured()[watermill.ErrorLogLevel], func(line watermill.CapturedMessage) bool {
		return line.Msg == "The publisher does not answer; events wait until it does"
	}))
}
