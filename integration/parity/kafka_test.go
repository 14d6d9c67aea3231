//go:build gate

package parity_test

import (
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/pipeline"
)

// kafkaTopic is a topic with one partition.
type kafkaTopic struct {
	r      *run
	client *kgo.Client
}

func newKafkaTopic(r *run) broker {
	r.topic, r.group = testkit.Topic(r.t, 1), testkit.Group(r.t)
	if r.way&(subscribed|composed|noTx) != 0 { // a pipeline names the group
		r.group = r.name
	}
	return kafkaTopic{r, testkit.Client(r.t, kgo.ManualFlushing())}
}

func (k kafkaTopic) send(records ...*kgo.Record) {
	r := k.r
	written := kgo.AbortingFirstErrPromise(k.client)
	for _, rec := range records {
		rec.Topic = r.topic
		k.client.Produce(r.t.Context(), rec, written.Promise())
	}
	require.NoError(r.t, k.client.Flush(r.t.Context()))
	require.NoError(r.t, written.Err())
	for _, rec := range records {
		id := header.DeriveID(event.Delivery{Topic: r.topic, Offset: rec.Offset, Timestamp: rec.Timestamp}, rec.Value)
		r.names = append(r.names, id, fmt.Sprintf("derived(record %d)", rec.Offset-r.skipped+1))
	}
}

func (k kafkaTopic) subscriber(_, _ string) (message.Subscriber, error) {
	return kafka.NewSubscriber(kafka.SubscriberConfig{
		Connection: kafka.Connection{Brokers: testkit.Kafka(k.r.t)}, ConsumerGroup: k.r.group,
		NackResendDelay: 10 * time.Millisecond, CloseTimeout: k.r.grace,
	}, nil)
}

func (k kafkaTopic) pipelineConfig() pipeline.Config {
	return pipeline.Config{Brokers: testkit.Kafka(k.r.t)}
}

func (k kafkaTopic) committed() int64 {
	offsets, err := kadm.NewClient(k.client).FetchOffsets(k.r.t.Context(), k.r.group)
	require.NoError(k.r.t, err)
	offset, _ := offsets.Lookup(k.r.topic, 0)
	return offset.At
}

func (kafkaTopic) translate(line string) string { return line }
