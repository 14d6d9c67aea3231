//go:build full

package pipeline_test

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestASlowConsumerDoesNotDelayAnother(t *testing.T) {
	t.Parallel()
	const events, slow = 100, 10 * time.Second
	db, topic, view := testkit.Migrated(t), testkit.Topic(t, 3), testkit.Group(t)
	db.SetMaxOpenConns(12)
	db.SetMaxIdleConns(12)
	delays, ended := make(chan time.Duration, events+1), t.Context().Done()
	p := newPipeline(t, db, pipeline.Config{OnApplied: func(consumer string, msg *message.Message) {
		if sent, err := time.Parse(time.RFC3339Nano, string(msg.Payload)); err == nil && consumer == view {
			delays <- time.Since(sent)
		}
	}})
	require.NoError(t, p.Handle(view, topic, nothing))
	require.NoError(t, p.Handle(testkit.Group(t), topic, func(*message.Message) error {
		select {
		case <-time.After(slow):
		case <-ended:
		}
		return nil
	}))
	client := testkit.Client(t)
	send := func(key int) {
		record := &kgo.Record{Topic: topic, Key: []byte(strconv.Itoa(key)), Value: []byte(time.Now().Format(time.RFC3339Nano))}
		require.NoError(t, client.ProduceSync(t.Context(), record).FirstErr())
	}
	started(t.Context(), t, p)
	send(-1)
	testkit.Receive(t, delays) // the consumer has joined

	pace := time.NewTicker(200 * time.Millisecond)
	defer pace.Stop()
	for key := range events {
		<-pace.C
		send(key)
	}
	all := make([]time.Duration, events)
	for n := range all {
		all[n] = testkit.Receive(t, delays)
	}
	slices.Sort(all)
	t.Logf("median %s, p99 %s, longest %s", all[events/2], all[events*99/100-1], all[events-1])
	require.Less(t, all[events*99/100-1], time.Second)
}
