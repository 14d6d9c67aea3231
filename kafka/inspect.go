package kafka

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/envelope"
)

const (
	// inspectedRecords is shared among the partitions, and each gets at least inspectedPerPartition.
	inspectedRecords      = 1000
	inspectedPerPartition = 10
	inspectTimeout        = 30 * time.Second
)

// TopicFormat describes how the newest records of a topic were written.
type TopicFormat struct {
	Partitions int32

	// Records is the number of records that were read. The other counts are parts of it.
	Records int
	// Keyed counts records with a key. watermill-kafka's DefaultMarshaler writes none.
	Keyed int
	// WithUUID counts records with Watermill's message UUID, and WithEventID those with an event_id.
	WithUUID, WithEventID int
	// Envelopes counts records whose value is an unopened envelope of Watermill's forwarder.
	Envelopes int

	// Partitioners lists the rules that put every key on the partition where it is, the default first. Both fit if the topic has
	// one partition or no keys. None fits if producers disagree or use another rule, or if partitions were added recently.
	Partitioners []Partitioner

	// KeyHeader names a header that equals the key in every keyed record, or is "". If several do, partition_key and aggregate_id
	// are preferred. It is watermill-kafka's UUIDHeaderKey if the key is the message UUID.
	KeyHeader string
	// KeyField names a top-level field of the JSON value that equals the key in every keyed record, or is "".
	KeyField string
}

// InspectTopic reads about 1,000 of the newest records of a topic, and finds the partitioner and the source of their keys. Use it
// before you replace a producer. It joins no group, changes nothing and takes at most 30 s. The error can match ErrUnknownTopic
// and ErrTopicDenied. The logger may be nil.
func InspectTopic(ctx context.Context, connection Connection, topic string, logger watermill.LoggerAdapter) (TopicFormat, error) {
	s := newSurvey()
	partitions, err := readNewest(ctx, connection, topic, logger, s.add)
	if err != nil {
		return TopicFormat{}, fmt.Errorf("kafka: inspect %q: %w", topic, err)
	}
	return s.result(partitions), nil
}

// readNewest calls visit for the newest records of each partition, and returns the number of partitions.
func readNewest(
	ctx context.Context, connection Connection, topic string, logger watermill.LoggerAdapter, visit func(r *kgo.Record, partitions int),
) (int, error) {
	if err := event.ValidateTopic(topic); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	// The last offset of a partition can be a transaction's marker, which the client would otherwise hide.
	client, err := connection.NewClient(logger, kgo.KeepControlRecords(), kgo.FetchMaxWait(100*time.Millisecond),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{}))
	if err != nil {
		return 0, err
	}
	defer client.Close()
	starts, err := topicOffsets(ctx, kadm.NewClient(client).ListStartOffsets, topic)
	if err != nil {
		return 0, err
	}
	ends, err := topicOffsets(ctx, kadm.NewClient(client).ListEndOffsets, topic)
	if err != nil {
		return 0, err
	}
	unread := map[int32]kgo.Offset{}
	for n, end := range ends {
		if from := max(starts[n].Offset, end.Offset-int64(max(inspectedRecords/len(ends), inspectedPerPartition))); from < end.Offset {
			unread[n] = kgo.NewOffset().At(from)
		}
	}
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: maps.Clone(unread)})
	for len(unread) > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return 0, fmt.Errorf("read partitions %v: %w", slices.Sorted(maps.Keys(unread)), inspectError(err))
		}
		fetches.EachRecord(func(r *kgo.Record) {
			end := ends[r.Partition].Offset
			if r.Offset < end && !r.Attrs.IsControl() {
				visit(r, len(ends))
			}
			if r.Offset >= end-1 {
				delete(unread, r.Partition)
			}
		})
	}
	return len(ends), nil
}

func topicOffsets(
	ctx context.Context, list func(context.Context, ...string) (kadm.ListedOffsets, error), topic string,
) (map[int32]kadm.ListedOffset, error) {
	listed, err := list(ctx, topic)
	if err == nil {
		err = listed.Error()
	}
	return listed[topic], inspectError(err)
}

func inspectError(err error) error {
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return ErrUnknownTopic
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return fmt.Errorf("allow this user to describe and read the topic: %w", ErrTopicDenied)
	}
	return err
}

// survey adds records up to a TopicFormat, without keeping them.
type survey struct {
	format          TopicFormat
	headers, fields map[string]int // by name, the records in which it equals the key
	values          int            // keyed records that are not tombstones
}

func newSurvey() *survey {
	return &survey{
		format:  TopicFormat{Partitioners: []Partitioner{PartitionerJava, PartitionerSarama}},
		headers: map[string]int{}, fields: map[string]int{},
	}
}

func (s *survey) add(r *kgo.Record, partitions int) {
	f := &s.format
	f.Records++
	headers := map[string][]byte{}
	for _, header := range r.Headers {
		headers[header.Key] = header.Value
	}
	if len(headers[wkafka.UUIDHeaderKey]) > 0 {
		f.WithUUID++
	}
	if len(headers[event.IDKey]) > 0 {
		f.WithEventID++
	}
	if _, _, ok := envelope.Unwrap(r.Value); ok {
		f.Envelopes++
	}
	if r.Key == nil {
		return
	}
	f.Keyed++
	f.Partitioners = slices.DeleteFunc(f.Partitioners, func(p Partitioner) bool { return p.partition(r, "", partitions) != r.Partition })
	for name, value := range headers {
		if bytes.Equal(value, r.Key) {
			s.headers[name]++
		}
	}
	if r.Value != nil {
		s.values++
	}
	var fields map[string]json.RawMessage
	if json.Unmarshal(r.Value, &fields) != nil {
		return // a value in another format has no fields
	}
	for name, value := range fields {
		var text string
		if bytes.Equal(value, r.Key) || json.Unmarshal(value, &text) == nil && text == string(r.Key) {
			s.fields[name]++
		}
	}
}

func (s *survey) result(partitions int) TopicFormat {
	f := s.format
	f.Partitions = int32(partitions) //nolint:gosec // Kafka counts partitions in 32 bits
	f.KeyHeader = firstInAll(s.headers, f.Keyed, event.PartitionKeyKey, event.AggregateIDKey)
	f.KeyField = firstInAll(s.fields, s.values)
	return f
}

// firstInAll returns a name that was counted in all records, or "".
func firstInAll(counts map[string]int, records int, preferred ...string) string {
	for _, name := range slices.Concat(preferred, slices.Sorted(maps.Keys(counts))) {
		if records > 0 && counts[name] == records {
			return name
		}
	}
	return ""
}
