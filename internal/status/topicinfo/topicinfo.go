// Package topicinfo asks Kafka what retention must know: how long topics keep their records, and how far groups have read.
package topicinfo

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/retention"
)

// Retention says how long a topic keeps its records.
type Retention struct {
	Age time.Duration // may be retention.Forever
	// Segment says how much longer a record may stay: Kafka deletes a segment only when its last record has expired. Zero means unknown.
	Segment time.Duration
}

// Retentions returns the retention of each topic. It leaves out topics that do not exist or that the broker does not describe.
func Retentions(ctx context.Context, admin *ask.Admin, topics ...string) (map[string]Retention, error) {
	kept := map[string]Retention{}
	if len(topics) == 0 {
		return kept, nil
	}
	described, err := admin.DescribeTopicConfigs(ctx, topics...)
	if err != nil {
		return nil, fmt.Errorf("retention of topics: %w", err)
	}
	for _, topic := range described {
		settings := Settings(topic)
		policy, told := settings["cleanup.policy"] // since Kafka 4.2, an empty policy means that nothing is deleted
		age, err := milliseconds(settings["retention.ms"])
		segment, _ := milliseconds(settings["segment.ms"]) // 0 where the broker does not tell
		switch {
		case errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
		case kerr.IsRetriable(topic.Err), errors.Is(topic.Err, kerr.UnknownServerError): // leaving the topic out would let its inbox rows go
			return nil, fmt.Errorf("retention of topic %s: %w", topic.Name, topic.Err)
		case topic.Err != nil:
		case told && !strings.Contains(policy, "delete"):
			kept[topic.Name] = Retention{Age: retention.Forever}
		case err != nil:
		default:
			kept[topic.Name] = Retention{Age: age, Segment: segment}
		}
	}
	return kept, nil
}

// Retained returns one topic's retention, or 0 if the topic does not exist. It returns an error if the broker does not tell.
func Retained(ctx context.Context, client *kgo.Client, topic string) (time.Duration, error) {
	admin := ask.Kafka(client)
	kept, err := Retentions(ctx, admin, topic)
	if told, ok := kept[topic]; ok || err != nil {
		return told.Age, err
	}
	topics, err := admin.ListTopics(ctx, topic)
	if err != nil || errors.Is(topics[topic].Err, kerr.UnknownTopicOrPartition) {
		return 0, err
	}
	return 0, errors.New("the broker does not tell it: allow DescribeConfigs on the topic")
}

// Settings returns the settings that have a value. An empty value is a value.
func Settings(resource kadm.ResourceConfig) map[string]string {
	settings := map[string]string{}
	for _, c := range resource.Configs {
		if c.Value != nil {
			settings[c.Key] = *c.Value
		}
	}
	return settings
}

// milliseconds parses a broker setting. A negative value, or a value too large for a time.Duration, means forever.
func milliseconds(setting string) (time.Duration, error) {
	n, err := strconv.ParseInt(setting, 10, 64)
	if err != nil {
		return 0, err
	}
	if n < 0 || n > retention.Forever.Milliseconds() {
		return retention.Forever, nil
	}
	return time.Duration(n) * time.Millisecond, nil
}

// NextOffsets returns the offset that a group reads next in each partition: its committed offset, or else the start of the log. The
// result is empty if the topic does not exist.
func NextOffsets(ctx context.Context, client *kgo.Client, group, topic string) (map[int32]int64, error) {
	admin := ask.Kafka(client)
	next, err := byPartition(admin.ListStartOffsets(ctx, topic))
	if err != nil {
		return nil, fmt.Errorf("first offsets: %w", err)
	}
	committed, err := admin.FetchOffsets(ctx, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, fmt.Errorf("committed offsets: %w", err)
	}
	for partition, start := range next {
		o, ok := committed.Lookup(topic, partition)
		if ok && o.Err != nil {
			return nil, fmt.Errorf("committed offset of partition %d: %w", partition, o.Err)
		}
		if ok {
			next[partition] = max(start, o.At)
		}
	}
	return next, nil
}
