//go:build full

package pipeline_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestHealthAndTheLogNameAConsumerThatWaitsForAKilledMember(t *testing.T) {
	t.Parallel()
	db, topic, consumer, log := testkit.Migrated(t), testkit.Topic(t, 1), testkit.Group(t), watermill.NewCaptureLogger()
	p, err := pipeline.New(db, pipeline.Config{Brokers: testkit.Kafka(t), ConsumeOnly: true}, log)
	require.NoError(t, err)
	defer p.Close()
	require.NoError(t, p.Handle(consumer, topic, nothing))
	require.NoError(t, p.Handle(testkit.Group(t), topic+"-missing", nothing))
	testkit.KillMember(t, consumer, topic, "killed", 25*time.Second)
	started(t.Context(), t, p)
	require.NoError(t, p.Health(t.Context()))

	require.Eventually(t, func() bool { err = p.Health(t.Context()); return err != nil }, patience, 100*time.Millisecond)
	require.Regexp(t, "^pipeline: consumer "+consumer+`: it has waited \d+s to join its group: .*InstanceID.*$`, err.Error())
	require.Regexp(t, "SessionTimeout of 10 s.*7 s can then lose its partitions", err.Error())
	require.Eventually(t, func() bool {
		lines := log.Captured()
		says := func(text string) func(watermill.CapturedMessage) bool {
			return func(line watermill.CapturedMessage) bool { return line.Msg == text }
		}
		return slices.ContainsFunc(lines[watermill.ErrorLogLevel], says("Waiting to join the consumer group")) &&
			slices.ContainsFunc(lines[watermill.InfoLogLevel], says("Joined the consumer group"))
	}, patience, 100*time.Millisecond)
	require.NoError(t, p.Health(t.Context()))
}

func TestAConsumerWithAnInstanceIDDoesNotWaitForItsKilledPredecessor(t *testing.T) {
	t.Parallel()
	topic, consumer, applied := testkit.Topic(t, 1), testkit.Group(t), make(chan struct{}, 1)
	testkit.KillMember(t, consumer, topic, "pod-0."+topic, 5*time.Minute)
	config := pipeline.Config{ConsumeOnly: true, OnApplied: func(string, *message.Message) { applied <- struct{}{} }}
	config.Subscriber.InstanceID = "pod-0"
	p := newPipeline(t, testkit.Migrated(t), config)
	require.NoError(t, p.Handle(consumer, topic, nothing))
	started(t.Context(), t, p)
	testkit.Receive(t, applied)
}
