package integration_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// closing starts to close the pipeline and returns when that has begun; ended gets what Close returned.
func (s *system) closing(p *pipeline.Pipeline) (ended chan error) {
	s.t.Helper()
	ended = make(chan error, 1)
	go func() { ended <- p.Close() }()
	s.await(func() bool { return s.logged("Closing router") })
	return ended
}

func (s *system) logged(part string) bool {
	return len(s.logs.Matching(func(line string) bool { return strings.Contains(line, part) })) > 0
}

// launch runs the pipeline and gives what Run returns to ended.
func (s *system) launch(p *pipeline.Pipeline) (ended chan error) {
	ended = make(chan error, 1)
	go func() { ended <- p.Run(context.Background()) }()
	<-p.Running()
	return ended
}

func records(topic string, messages []*message.Message) []*kgo.Record {
	all := make([]*kgo.Record, len(messages))
	for i, msg := range messages {
		all[i] = copyOf(msg, topic, 0)
	}
	return all
}

// Twenty handlers need less than the close timeout: all finish, with a context that lives, and their offsets are committed.
func TestShutdownWaitsForHandlers(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer := s.name("projection")
	messages, ids := orderEvents(20)
	s.produce(records(s.topic, messages)...)
	started, release := make(chan struct{}, 20), make(chan struct{})
	config := pipeline.Config{ConsumeOnly: true, CloseTimeout: 30 * time.Second}
	config.Subscriber.Parallelism = 20
	p := s.pipeline(config)
	require.NoError(t, p.Handle(consumer, s.topic, func(msg *message.Message) error {
		started <- struct{}{}
		<-release
		if err := msg.Context().Err(); err != nil {
			return err
		}
		return effect(msg.Context(), consumer, msg)
	}))
	ended := s.launch(p)
	for range ids {
		<-started
	}
	closed := s.closing(p)
	close(release)
	require.NoError(t, <-closed)
	require.NoError(t, <-ended)
	s.awaitEffects(consumer, ids...)
	require.Zero(t, s.lag(consumer, s.topic))
	require.Empty(t, s.dead(consumer))
}

// A handler publishes through the outbox while everything around it closes: its output exists and its input is done.
func TestShutdownLosesNoOutput(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer, output := s.name("reactor"), s.topic+".out"
	s.createTopic(output, 1)
	s.produce(copyOf(orderEvent("7", 1), s.topic, 0))
	started, release := make(chan struct{}), make(chan struct{})
	p := s.pipeline(pipeline.Config{CloseTimeout: 30 * time.Second})
	require.NoError(t, p.Handle(consumer, s.topic, func(msg *message.Message) error {
		close(started)
		<-release
		out := event.New("order.billed", nil, event.WithID("bill-7"), event.CausedBy(msg.Metadata[event.IDKey]))
		out.SetContext(msg.Context())
		return p.Outbox().Publish(output, out)
	}))
	ended := s.launch(p)
	<-started
	closed := s.closing(p)
	close(release)
	require.NoError(t, <-closed)
	require.NoError(t, <-ended)
	require.Zero(t, s.lag(consumer, s.topic))
	require.Equal(t, []string{"done"}, s.column("select state from millrace.inbox"))
	require.Equal(testkit.Promise(t), []string{"bill-7"}, s.column("select event_id from millrace.outbox"))
	s.topic = output
	s.relayOnce()
	s.requireSentInOrder([]string{"bill-7"})
}
