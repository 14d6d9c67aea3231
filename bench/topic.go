package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/internal/tools/recording"
)

// createTopics makes topics whose records carry the broker's time.
func createTopics(ctx context.Context, client *kgo.Client, partitions int32, topics ...string) error {
	byBroker := "LogAppendTime"
	made, err := kadm.NewClient(client).CreateTopics(ctx, partitions, -1, map[string]*string{"message.timestamp.type": &byBroker}, topics...)
	if err == nil {
		err = made.Error()
	}
	if err != nil {
		return fmt.Errorf("create topics: %w", err)
	}
	return nil
}

func deleteTopics(ctx context.Context, client *kgo.Client, topics ...string) error {
	deleted, err := kadm.NewClient(client).DeleteTopics(ctx, topics...)
	if err == nil {
		err = deleted.Error()
	}
	if err != nil {
		return fmt.Errorf("delete topics: %w", err)
	}
	return nil
}

// scan calls f for each record that is on the topic, in order within each partition.
func scan(ctx context.Context, brokers []string, topic string, f func(*kgo.Record)) error {
	ctx, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	return recording.ScanTopic(ctx, []kgo.Opt{kgo.SeedBrokers(brokers...)}, topic, f)
}

// plainLimit is how many records a second a plain producer gets onto the broker.
func plainLimit(ctx context.Context, brokers []string, warm, topic string, events, keys int) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, topicTimeout)
	defer cancel()
	return measure.PlainRate(ctx, []kgo.Opt{kgo.SeedBrokers(brokers...)}, warm, topic, events, func(n int) (kgo.Record, error) {
		return kgo.Record{Key: []byte(aggregate(n, keys)), Value: payload(n, keys), Headers: []kgo.RecordHeader{
			{Key: "event_id", Value: []byte(eventID(n))}, {Key: "event_type", Value: []byte(eventType)},
		}}, nil
	})
}

// topicTimeout limits the reading or filling of a whole topic, because a client waits forever for a broker that has died.
const topicTimeout = 10 * time.Minute

// patience is how long nothing may move.
const patience = time.Minute
