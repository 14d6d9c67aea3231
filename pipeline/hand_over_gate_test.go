//go:build gate

package pipeline_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

func TestAJoiningMemberEndsThePausesOfRetry(t *testing.T) {
	t.Parallel()
	db, topic, consumer := testkit.Migrated(t), testkit.Topic(t, 2), testkit.Group(t)
	client := testkit.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: topic}, &kgo.Record{Topic: topic, Partition: 1}).FirstErr())

	told := make(chan string, 10)
	config := pipeline.Config{ConsumeOnly: true, Retry: middleware.Retry{
		InitialInterval: time.Hour, MaxInterval: time.Hour, OnRetryHook: func(int, time.Duration) { told <- "pausing" },
	}}
	config.Subscriber.HandOverTimeout = patience + time.Second
	first := newPipeline(t, db, config)
	require.NoError(t, first.Handle(consumer, topic, func(*message.Message) error { return errors.New("bad") }))
	second := newPipeline(t, db, pipeline.Config{ConsumeOnly: true, OnApplied: func(string, *message.Message) { told <- "applied" }})
	require.NoError(t, second.Handle(consumer, topic, nothing))
	started(t.Context(), t, first)
	require.Equal(t, []string{"pausing", "pausing"}, []string{next(t, told), next(t, told)})
	started(t.Context(), t, second)
	require.Equal(t, "applied", next(t, told))
}
