package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka/internal/producer"
)

// recognise implements transport.Kafka.Recognise. The outbox's receipts come first, because they show only its own events, and need no
// privilege to read the topics.
func (p *Publisher) recognise(ctx context.Context, sent []transport.Placed, topics []string) (string, error) {
	var receipts, records fits
	var unread error
	counts := map[string]int32{}
	for _, s := range sent {
		if s.Partition < 0 { // sent by another publisher, or through a wrapper, so only the topic's records show where it has gone
			topics = append(topics, s.Topic)
			continue
		}
		if _, asked := counts[s.Topic]; !asked && s.Partitions == 0 {
			n, err := p.Partitions(transport.OnlyLook(ctx), s.Topic)
			if err != nil && !errors.Is(err, ErrUnknownTopic) && !errors.Is(err, producer.ErrTopicDenied) {
				return "", err
			}
			counts[s.Topic] = n
		}
		receipts.add(&kgo.Record{Key: []byte(s.Key), Partition: s.Partition}, int(cmp.Or(s.Partitions, counts[s.Topic])))
	}
	if found := receipts.best(); found != "" {
		return string(found), nil
	}
	for _, topic := range slices.Compact(slices.Sorted(slices.Values(topics))) {
		switch _, err := readNewest(ctx, p.config.Connection, topic, nil, records.add); {
		case errors.Is(err, producer.ErrTopicDenied):
			unread = fmt.Errorf("topic %q: %w", topic, err)
		case err != nil && !errors.Is(err, ErrUnknownTopic):
			return "", fmt.Errorf("kafka: inspect %q: %w", topic, err)
		}
	}
	found := records.best()
	if found == "" && (unread != nil || receipts.unclear() || records.unclear()) {
		p.logger.Error("Earlier events do not show the outbox's partitioner, so the assumed one stays",
			errors.Join(errors.New("if your relays had a Partitioner (kafka.partitioner), set it again"), unread), nil)
	}
	return string(found), nil
}

// fits counts the records with a key, and those of them that each partitioner would place where they are.
type fits struct{ all, java, sarama int }

func (f *fits) add(r *kgo.Record, partitions int) {
	if r.Key == nil || partitions < 2 {
		return
	}
	f.all++
	if PartitionerJava.partition(r, "", partitions) == r.Partition {
		f.java++
	}
	if PartitionerSarama.partition(r, "", partitions) == r.Partition {
		f.sarama++
	}
}

// best returns the partitioner that fits more records than the other, and three quarters of all. The wrong one fits some by chance, and
// the right one misses those from before partitions were added.
func (f *fits) best() Partitioner {
	switch {
	case f.java == f.sarama || 4*max(f.java, f.sarama) < 3*f.all:
		return ""
	case f.java > f.sarama:
		return PartitionerJava
	}
	return PartitionerSarama
}

// unclear reports whether the choice of a partitioner may move a key. No key moves if both partitioners fit every record.
func (f *fits) unclear() bool { return min(f.java, f.sarama) < f.all }
